# `sctp.pl` greets every SCTP connection on port 9000; `sctp.pl ADDRESS PORT` prints a server's greeting.
use strict;
use IO::Socket::INET;

my ($address, $port) = @ARGV;
my %sctp = (Proto => 132, Type => SOCK_STREAM);
if ($address) {
    alarm 10;
    my $server = IO::Socket::INET->new(%sctp, PeerAddr => $address, PeerPort => $port) or die $@;
    print scalar <$server>;
} else {
    my $listener = IO::Socket::INET->new(%sctp, LocalPort => 9000, Listen => 8) or die $@;
    while (my $client = $listener->accept) { print $client "Hello over SCTP\n" }
}

# Answers every request with its node and an ID of this process: `server.pl PORT`.
# The listen backlog of busybox's httpd is too short: on a busy machine it drops SYNs, as a dead node does.
use strict;
use IO::Socket::INET;

$SIG{PIPE} = 'IGNORE';
my $id = int rand 2**48;
my $listener = IO::Socket::INET->new(LocalPort => $ARGV[0], Listen => 1024, ReuseAddr => 1) or die "cannot listen: $!";
while (my $client = $listener->accept) {
    sysread $client, my $request, 4096;
    print $client "HTTP/1.0 200 OK\r\n\r\n$ENV{NODE} $id\n";
    close $client;
}

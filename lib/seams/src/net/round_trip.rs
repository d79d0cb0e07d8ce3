//! The kernel's measurement of a TCP connection's round-trip time.

use std::mem::offset_of;
use std::os::fd::AsFd;
use std::time::Duration;

use nix::libc;
use nix::sys::socket::getsockopt;
use nix::sys::socket::sockopt::GetStruct;

const RTT_WORD: usize = offset_of!(libc::tcp_info, tcpi_rtt) / size_of::<u32>();

/// The start of `tcp_info`, whose full length depends on the kernel.
type Prefix = [u32; RTT_WORD + 1];

#[derive(Clone, Copy)]
struct TcpInfo;

nix::getsockopt_impl!(
    TcpInfo,
    libc::IPPROTO_TCP,
    libc::TCP_INFO,
    Prefix,
    GetStruct<Prefix>
);

/// `None` if the kernel has no sample.
pub(super) fn of(socket: &impl AsFd) -> Option<Duration> {
    let micros = getsockopt(socket, TcpInfo).ok()?[RTT_WORD];
    (micros > 0).then(|| Duration::from_micros(micros.into()))
}

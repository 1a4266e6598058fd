//! What the system knows about the datagrams that a socket has sent.

use std::io::IoSliceMut;
use std::net::{SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use nix::cmsg_space;
use nix::libc::{ECONNREFUSED, sock_extended_err, sockaddr_in6};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::ControlMessageOwned::{Ipv4RecvErr, Ipv6RecvErr};
use nix::sys::socket::{MsgFlags, SockaddrStorage, recvmsg, setsockopt, sockopt};

use super::reply_address::address;

/// Queues the ICMP errors of a socket that is not connected. Without them, timeouts remain.
pub(super) fn report_errors(socket: &UdpSocket, is_ipv6: bool) {
    // An IPv6 socket also sends over IPv4.
    let _ = setsockopt(socket, sockopt::Ipv4RecvErr, &true);
    if is_ipv6 {
        let _ = setsockopt(socket, sockopt::Ipv6RecvErr, &true);
    }
}

/// Takes errors from the queue, up to the first about a closed port. Returns that address.
pub(super) fn next_closed_port(socket: &UdpSocket) -> Option<SocketAddr> {
    let flags = MsgFlags::MSG_ERRQUEUE | MsgFlags::MSG_DONTWAIT;
    loop {
        let (mut control, mut start) = (cmsg_space!(sock_extended_err, sockaddr_in6), [0; 1]);
        let (fd, mut parts) = (socket.as_raw_fd(), [IoSliceMut::new(&mut start)]);
        let report = recvmsg::<SockaddrStorage>(fd, &mut parts, Some(&mut control), flags).ok()?;
        let is_closed = |information| match information {
            Ipv4RecvErr(error, _) | Ipv6RecvErr(error, _) => error.ee_errno == ECONNREFUSED as u32,
            _ => false,
        };
        if report.cmsgs().is_ok_and(|mut all| all.any(is_closed))
            && let Some(to) = report.address.as_ref().and_then(address)
        {
            return Some(to);
        }
    }
}

/// Whether a datagram or an error arrives within this time. The timeout of a socket would be
/// rounded up to ticks of the kernel, which last up to 10 ms.
pub(super) fn wait_for_event(socket: &UdpSocket, wait: Duration) -> Option<bool> {
    let mut sockets = [PollFd::new(socket.as_fd(), PollFlags::POLLIN)];
    let wait = PollTimeout::try_from(wait).unwrap_or(PollTimeout::MAX);
    Some(poll(&mut sockets, wait) != Ok(0))
}

/// Whether half of the send buffer is in use. Linux reports a socket as writable only below that.
pub(super) fn is_congested(socket: &UdpSocket) -> bool {
    let mut sockets = [PollFd::new(socket.as_fd(), PollFlags::POLLOUT)];
    poll(&mut sockets, PollTimeout::ZERO) == Ok(0)
}

//! What only Linux offers: the choice of the source address, and reports about sent datagrams.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::os::fd::{AsFd, AsRawFd};
use std::time::Duration;

use nix::cmsg_space;
use nix::libc::{
    ECONNREFUSED, in_addr, in_pktinfo, in6_addr, in6_pktinfo, sock_extended_err, sockaddr_in6,
};
use nix::poll::{PollFd, PollFlags, PollTimeout, poll};
use nix::sys::socket::ControlMessageOwned::{
    Ipv4PacketInfo, Ipv4RecvErr, Ipv6PacketInfo, Ipv6RecvErr,
};
use nix::sys::socket::{
    ControlMessage, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};

/// Shows that the system reports the address to which each datagram was sent. Replies leave from
/// that address. Otherwise the system chooses one, and a firewall or a connected socket drops them.
pub(super) struct ReplyAddresses(());

impl ReplyAddresses {
    /// `None` if the system does not report the address.
    pub(super) fn of(socket: &UdpSocket) -> Option<ReplyAddresses> {
        let is_ipv6 = socket.local_addr().ok()?.is_ipv6();
        let set = if is_ipv6 {
            setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true)
        } else {
            setsockopt(socket, sockopt::Ipv4PacketInfo, &true)
        };
        set.ok().map(|()| ReplyAddresses(()))
    }

    /// Receives a datagram, and the address to which it was sent.
    pub(super) fn receive(
        &self,
        socket: &UdpSocket,
        buffer: &mut [u8],
        wait: bool,
    ) -> io::Result<((usize, SocketAddr), Option<IpAddr>)> {
        let mut control = cmsg_space!(in6_pktinfo);
        let mut parts = [IoSliceMut::new(buffer)];
        let flags = if wait {
            MsgFlags::empty()
        } else {
            MsgFlags::MSG_DONTWAIT
        };
        let fd = socket.as_raw_fd();
        let message = recvmsg::<SockaddrStorage>(fd, &mut parts, Some(&mut control), flags)?;
        let from = message.address.as_ref().and_then(address);
        let from = from.ok_or_else(|| io::Error::other("a datagram has no source address"))?;
        let own = message.cmsgs()?.find_map(|information| match information {
            Ipv4PacketInfo(info) => Some(IpAddr::from(info.ipi_spec_dst.s_addr.to_ne_bytes())),
            Ipv6PacketInfo(info) => Some(IpAddr::from(info.ipi6_addr.s6_addr)),
            _ => None,
        });
        Ok(((message.bytes, from), own.filter(|own| !own.is_multicast())))
    }

    /// Sends from the address `own`. Returns false, and sends nothing, if the machine does not have
    /// it any more.
    pub(super) fn send(
        &self,
        socket: &UdpSocket,
        bytes: &[u8],
        to: SocketAddr,
        own: IpAddr,
    ) -> bool {
        let (fd, parts) = (socket.as_raw_fd(), [IoSlice::new(bytes)]);
        let to = SockaddrStorage::from(to);
        let send = |information: ControlMessage<'_>| {
            sendmsg(fd, &parts, &[information], MsgFlags::empty(), Some(&to)).is_ok()
        };
        match own {
            IpAddr::V4(own) => send(ControlMessage::Ipv4PacketInfo(&in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr {
                    s_addr: u32::from(own).to_be(),
                },
                ipi_addr: in_addr { s_addr: 0 },
            })),
            IpAddr::V6(own) => send(ControlMessage::Ipv6PacketInfo(&in6_pktinfo {
                ipi6_addr: in6_addr {
                    s6_addr: own.octets(),
                },
                ipi6_ifindex: 0,
            })),
        }
    }
}

fn address(from: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = from.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
    v4.or_else(|| from.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
}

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

/// Lets routers divide IPv4 datagrams that are too long for the next network. Otherwise they drop
/// them, and their reports are often lost, too.
pub(super) fn permit_fragments(socket: &socket2::Socket) {
    let _ = set_ip_mtu_discover(socket, Ipv4PathMtuDiscovery::DONT);
}

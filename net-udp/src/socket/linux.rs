//! What only Linux offers: batches, the choice of the source address, and reports about sent
//! datagrams.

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
    Ipv4PacketInfo, Ipv4RecvErr, Ipv6PacketInfo, Ipv6RecvErr, UdpGroSegments,
};
use nix::sys::socket::{
    ControlMessage, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt, sockopt,
};
use rustix::net::sockopt::{Ipv4PathMtuDiscovery, set_ip_mtu_discover};
use smallvec::SmallVec;

use super::{Batch, ReceivedBatch, without_mapping};

/// Room for the control messages of a received batch: the own address and the stride.
#[repr(align(8))]
struct Control([u8; 128]);

/// Lets the system report the address to which each datagram was sent, and returns whether it does.
/// Replies leave from that address. Otherwise the system chooses one, and a firewall or a connected
/// socket drops them.
pub(super) fn report_own_addresses(socket: &UdpSocket, is_ipv6: bool) -> bool {
    if is_ipv6 {
        setsockopt(socket, sockopt::Ipv6RecvPacketInfo, &true).is_ok()
    } else {
        setsockopt(socket, sockopt::Ipv4PacketInfo, &true).is_ok()
    }
}

/// Lets the system join received datagrams. Returns whether it does, and also splits batches.
pub(super) fn enable_offload(socket: &UdpSocket) -> bool {
    // The first call changes nothing. A kernel that refuses it would send a batch as one datagram.
    setsockopt(socket, sockopt::UdpGsoSegment, &0).is_ok()
        && setsockopt(socket, sockopt::UdpGroSegment, &true).is_ok()
}

/// Receives a batch, with what the two functions above have asked for.
pub(super) fn receive(
    socket: &UdpSocket,
    buffer: &mut [u8],
    wait: bool,
) -> io::Result<ReceivedBatch> {
    let (mut control, mut parts) = (Control([0; _]), [IoSliceMut::new(buffer)]);
    let flags = if wait {
        MsgFlags::empty()
    } else {
        MsgFlags::MSG_DONTWAIT
    };
    let fd = socket.as_raw_fd();
    let message = recvmsg::<SockaddrStorage>(fd, &mut parts, Some(&mut control.0), flags)?;
    let from = message.address.as_ref().and_then(address);
    let from = from.ok_or_else(|| io::Error::other("a datagram has no source address"))?;
    let (mut own, mut stride) = (None::<IpAddr>, message.bytes);
    for information in message.cmsgs()? {
        match information {
            Ipv4PacketInfo(info) => own = Some(info.ipi_spec_dst.s_addr.to_ne_bytes().into()),
            Ipv6PacketInfo(info) => own = Some(info.ipi6_addr.s6_addr.into()),
            UdpGroSegments(length) => stride = length as usize,
            _ => {}
        }
    }
    let own = own.filter(|own| !own.is_multicast());
    Ok(((message.bytes, without_mapping(from), own), stride))
}

/// Sends a batch from the address `own`.
///
/// Linux refuses several datagrams with `EIO` or `EINVAL` if the driver or IPsec cannot take them,
/// and with `EINVAL` or `EMSGSIZE` if they exceed the MTU. That depends on the route, which can
/// change, and costs one call. So no refusal is remembered.
pub(super) fn send(
    socket: &UdpSocket,
    batch: Batch<'_>,
    to: SocketAddr,
    own: Option<IpAddr>,
) -> io::Result<()> {
    let (v4, v6);
    let stride = batch.stride as u16;
    let mut control = SmallVec::<[_; 2]>::new();
    if batch.has_several() {
        control.push(ControlMessage::UdpGsoSegments(&stride));
    }
    match own {
        Some(IpAddr::V4(own)) => {
            v4 = in_pktinfo {
                ipi_ifindex: 0,
                ipi_spec_dst: in_addr {
                    s_addr: u32::from(own).to_be(),
                },
                ipi_addr: in_addr { s_addr: 0 },
            };
            control.push(ControlMessage::Ipv4PacketInfo(&v4));
        }
        Some(IpAddr::V6(own)) => {
            v6 = in6_pktinfo {
                ipi6_addr: in6_addr {
                    s6_addr: own.octets(),
                },
                ipi6_ifindex: 0,
            };
            control.push(ControlMessage::Ipv6PacketInfo(&v6));
        }
        None => {}
    }
    let (fd, parts) = (socket.as_raw_fd(), [IoSlice::new(batch.bytes)]);
    let to = SockaddrStorage::from(to);
    sendmsg(fd, &parts, &control, MsgFlags::empty(), Some(&to))?;
    Ok(())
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

//! Replies leave from the address that was asked, also if a machine has several. Otherwise the
//! system chooses the address, and a firewall or a connected socket drops the reply.

use std::io::{self, IoSlice, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::os::fd::AsRawFd;

use nix::cmsg_space;
use nix::libc::{in_addr, in_pktinfo, in6_addr, in6_pktinfo};
use nix::sys::socket::{
    ControlMessage, ControlMessageOwned, MsgFlags, SockaddrStorage, recvmsg, sendmsg, setsockopt,
    sockopt,
};

/// Shows that the system reports the address to which each datagram was sent.
pub(super) struct ReplyAddresses(());

impl ReplyAddresses {
    /// `None` if the system does not tell the address.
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
            ControlMessageOwned::Ipv4PacketInfo(info) => {
                let ip = u32::from_be(info.ipi_spec_dst.s_addr);
                Some(IpAddr::from(Ipv4Addr::from(ip)))
            }
            ControlMessageOwned::Ipv6PacketInfo(info) => {
                Some(IpAddr::from(Ipv6Addr::from(info.ipi6_addr.s6_addr)))
            }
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

pub(super) fn address(from: &SockaddrStorage) -> Option<SocketAddr> {
    let v4 = from.as_sockaddr_in().map(|v4| SocketAddr::from(*v4));
    v4.or_else(|| from.as_sockaddr_in6().map(|v6| SocketAddr::from(*v6)))
}

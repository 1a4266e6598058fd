//! On other systems, the system chooses the source address of a reply.

use std::io;
use std::net::{IpAddr, SocketAddr, UdpSocket};

pub(super) enum ReplyAddresses {}

impl ReplyAddresses {
    pub(super) fn of(_: &UdpSocket) -> Option<ReplyAddresses> {
        None
    }

    pub(super) fn receive(
        &self,
        _: &UdpSocket,
        _: &mut [u8],
        _: bool,
    ) -> io::Result<((usize, SocketAddr), Option<IpAddr>)> {
        match *self {}
    }

    pub(super) fn send(&self, _: &UdpSocket, _: &[u8], _: SocketAddr, _: IpAddr) -> bool {
        match *self {}
    }
}

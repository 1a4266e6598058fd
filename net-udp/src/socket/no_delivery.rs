//! Other systems tell a socket that is not connected nothing about the datagrams that it has sent.

use std::net::{SocketAddr, UdpSocket};

pub(super) fn report_errors(_: &UdpSocket, _: bool) {}

pub(super) fn next_closed_port(_: &UdpSocket) -> Option<SocketAddr> {
    None
}

pub(super) fn is_congested(_: &UdpSocket) -> bool {
    false
}

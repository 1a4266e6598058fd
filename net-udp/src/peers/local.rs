//! Finds out which IP addresses belong to this machine.

use std::io;
use std::net::IpAddr;

/// Whether a network interface of this machine has the address `ip`. Binding a socket would be no
/// test, because Linux binds any address if `ip_nonlocal_bind` is set.
///
/// # Errors
/// If the system does not list its interfaces.
pub fn is_on_interface(ip: IpAddr) -> io::Result<bool> {
    let interfaces = if_addrs::get_if_addrs()?;
    Ok(interfaces.iter().any(|it| it.ip() == ip.to_canonical()))
}

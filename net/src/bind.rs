//! Sockets that listen. `[::]` means every address of the machine: both families whatever the
//! sysctl `net.ipv6.bindv6only` says, and IPv4 alone if the kernel has no IPv6. Any other address
//! means only itself, so `0.0.0.0` serves IPv4 alone.

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};

use socket2::{Domain, Socket, Type};

use crate::address::Address;

/// A non-blocking TCP listener. `backlog` is the most connections that wait to be accepted.
pub fn tcp_listener(addr: SocketAddr, backlog: i32) -> io::Result<TcpListener> {
    let socket = bind(addr, Type::STREAM, |socket| {
        socket.set_nonblocking(true)?;
        socket.set_reuse_address(true)
    })?;
    socket.listen(backlog)?;
    Ok(socket.into())
}

/// The addresses of `own` that this machine has now. If it has none, the result is the first of the
/// others, so that the attempt to listen there says what is wrong.
pub fn listen_addresses(own: &Address) -> io::Result<Vec<SocketAddr>> {
    let found = own.resolve()?;
    let local = Vec::from_iter(found.iter().copied().filter(|addr| is_local(*addr)));
    Ok(if local.is_empty() {
        vec![found[0]]
    } else {
        local
    })
}

/// Whether this machine has the address now. The port does not matter.
pub fn is_local(mut addr: SocketAddr) -> bool {
    addr.set_port(0);
    let bound = bind(addr, Type::DGRAM, |_| Ok(()));
    // The kernel calls a link-local address without its interface invalid.
    !bound.is_err_and(|error| is_foreign(&error) || error.kind() == io::ErrorKind::InvalidInput)
}

/// A socket that `configure` has prepared, bound to `addr`.
pub(crate) fn bind(
    addr: SocketAddr,
    kind: Type,
    configure: impl Fn(&Socket) -> io::Result<()>,
) -> io::Result<Socket> {
    or_ipv4(addr, |addr| {
        let socket = Socket::new(Domain::for_address(addr), kind, None)?;
        if addr.is_ipv6() {
            socket.set_only_v6(false)?;
        }
        configure(&socket)?;
        socket.bind(&addr.into())?;
        Ok(socket)
    })
}

fn or_ipv4<T>(addr: SocketAddr, open: impl Fn(SocketAddr) -> io::Result<T>) -> io::Result<T> {
    match open(addr) {
        Err(error) if addr.ip() == Ipv6Addr::UNSPECIFIED && is_foreign(&error) => {
            open((Ipv4Addr::UNSPECIFIED, addr.port()).into())
        }
        opened => opened,
    }
}

/// Whether the machine lacks the address, or its whole family.
fn is_foreign(error: &io::Error) -> bool {
    let codes = [libc::EADDRNOTAVAIL, libc::EAFNOSUPPORT];
    error
        .raw_os_error()
        .is_some_and(|code| codes.contains(&code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_ipv6_wildcard_falls_back_and_only_without_ipv6() {
        let bound = |text: &str, code| {
            let open = |addr: SocketAddr| match addr {
                SocketAddr::V4(_) => Ok(addr.to_string()),
                SocketAddr::V6(_) => Err(io::Error::from_raw_os_error(code)),
            };
            or_ipv4(text.parse().unwrap(), open).ok()
        };
        assert_eq!(bound("[::]:7", libc::EAFNOSUPPORT).unwrap(), "0.0.0.0:7");
        assert_eq!(bound("[::]:7", libc::EADDRINUSE), None);
        assert_eq!(bound("[::1]:7", libc::EAFNOSUPPORT), None);
    }
}

//! How the sockets of links are created.

use std::io;
use std::net::{SocketAddr, UdpSocket};

use socket2::{Domain, SockRef, Socket, Type};

use super::pktinfo::report_local_address;
use crate::bind::bind;

/// Requested size of the receive and the send buffer. The system may grant less.
pub(super) const BUFFER_BYTES: usize = 4 << 20;

pub(super) fn new_socket(family: SocketAddr) -> io::Result<Socket> {
    let socket = Socket::new(Domain::for_address(family), Type::DGRAM, None)?;
    configure(&socket)?;
    Ok(socket)
}

/// A listening socket, and the address that it got.
pub(super) fn listen(addr: SocketAddr) -> io::Result<(UdpSocket, SocketAddr)> {
    let socket = UdpSocket::from(bind(addr, Type::DGRAM, configure)?);
    let addr = socket.local_addr()?;
    report_local_address(&socket, addr)?;
    Ok((socket, addr))
}

fn configure(socket: &Socket) -> io::Result<()> {
    socket.set_nonblocking(true)?;
    socket.set_recv_buffer_size(BUFFER_BYTES)?;
    socket.set_send_buffer_size(BUFFER_BYTES)
}

/// A socket at `addr`, where the listening socket has received a datagram, connected to `peer`.
pub(super) fn join(
    listening: &UdpSocket,
    addr: SocketAddr,
    peer: SocketAddr,
) -> io::Result<UdpSocket> {
    let (addr, peer) = (unmapped(addr), unmapped(peer));
    let link = new_socket(addr)?;
    link.set_reuse_address(true)?;
    // The address may be shared only at this moment, so that another process gets an error there. A
    // datagram of another stranger may reach the new socket before it is connected. It does not
    // verify there, and its sender retransmits.
    let shared = SockRef::from(listening);
    shared.set_reuse_address(true)?;
    let bound = link.bind(&addr.into());
    shared.set_reuse_address(false)?;
    bound?;
    link.connect(&peer.into())?;
    Ok(link.into())
}

/// A listener with both families shows IPv4 addresses in the form of IPv6. Their links get plain IPv4
/// sockets, which need no dual stack and take the options of IPv4.
fn unmapped(mut addr: SocketAddr) -> SocketAddr {
    addr.set_ip(addr.ip().to_canonical());
    addr
}

/// Makes the loop pause only if our own resources are short. Any other error concerns the address
/// in the stranger's datagram, which anybody can choose, so the next stranger must not wait.
pub(super) fn interrupted_unless_shortage(error: io::Error) -> io::Error {
    let codes = [libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM];
    match error.raw_os_error() {
        Some(code) if codes.contains(&code) => error,
        _ => io::Error::new(io::ErrorKind::Interrupted, error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unreachable_stranger_delays_nobody() {
        let listening = new_socket("0.0.0.0:0".parse().unwrap()).unwrap();
        listening
            .bind(&"0.0.0.0:0".parse::<SocketAddr>().unwrap().into())
            .unwrap();
        let listening = UdpSocket::from(listening);
        let addr = listening.local_addr().unwrap();
        // Connecting to a broadcast address is forbidden. This one is the loopback network's.
        let nobody = "127.255.255.255:9".parse().unwrap();
        let error = join(&listening, addr, nobody).unwrap_err();
        assert_ne!(error.kind(), io::ErrorKind::Interrupted);
        let error = interrupted_unless_shortage(error);
        assert_eq!(error.kind(), io::ErrorKind::Interrupted);
        for code in [libc::EMFILE, libc::ENFILE, libc::ENOBUFS, libc::ENOMEM] {
            let error = interrupted_unless_shortage(io::Error::from_raw_os_error(code));
            assert_ne!(error.kind(), io::ErrorKind::Interrupted);
        }
        join(&listening, addr, "127.0.0.1:9".parse().unwrap()).unwrap();
    }
}

//! The local address of a datagram (`IP_PKTINFO`, `IPV6_PKTINFO`).
//!
//! A socket at a wildcard address sends from the address that the route prefers. If a peer has
//! dialled another one, its connected socket drops that answer. So a listening socket learns where
//! each datagram arrived, and answers from there.

#![expect(
    unsafe_code,
    reason = "the libraries used have no safe form of these control messages"
)]

use std::io;
use std::mem;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6, UdpSocket};
use std::os::fd::AsRawFd;

use socket2::SockAddr;

use super::mmsg::{NO_CONTROL, switch_on};

/// Both ends of a received datagram, in the family of the socket.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Ends {
    pub local: SocketAddr,
    pub peer: SocketAddr,
}

/// Makes the kernel report the local address of each datagram. The option of IPv6 also covers the
/// IPv4 datagrams of a socket with both families.
pub(super) fn report_local_address(socket: &UdpSocket, bound: SocketAddr) -> io::Result<()> {
    match bound {
        SocketAddr::V4(_) => switch_on(socket, libc::IPPROTO_IP, libc::IP_PKTINFO),
        SocketAddr::V6(_) => switch_on(socket, libc::IPPROTO_IPV6, libc::IPV6_RECVPKTINFO),
    }
}

/// Receives one datagram at a socket with the address `bound`.
pub(super) fn receive(
    socket: &UdpSocket,
    bound: SocketAddr,
    into: &mut [u8],
) -> io::Result<(usize, Ends)> {
    let mut control = NO_CONTROL;
    let mut part = libc::iovec {
        iov_base: into.as_mut_ptr().cast(),
        iov_len: into.len(),
    };
    // SAFETY: a plain C struct of integers and pointers, for which all zeros are a valid value.
    let mut header: libc::msghdr = unsafe { mem::zeroed() };
    header.msg_iov = &raw mut part;
    header.msg_iovlen = 1;
    header.msg_control = (&raw mut control).cast();
    header.msg_controllen = mem::size_of_val(&control) as _;
    // SAFETY: the header points to `into`, the control buffer and the address storage, with their
    // lengths. All live through the call. The kernel fills the storage and reports its length.
    let (count, peer) = unsafe {
        SockAddr::try_init(|storage, length| {
            (header.msg_name, header.msg_namelen) = (storage.cast(), *length);
            let count = libc::recvmsg(socket.as_raw_fd(), &raw mut header, libc::MSG_DONTWAIT);
            *length = header.msg_namelen;
            usize::try_from(count).map_err(|_| io::Error::last_os_error())
        })
    }?;
    let peer = peer.as_socket().ok_or(io::ErrorKind::Interrupted)?;
    let local = local_address(&header, bound.port()).unwrap_or(bound);
    Ok((count, Ends { local, peer }))
}

/// Sends one datagram from the local end to the peer. That fails if the local end is a broadcast or
/// multicast address, so such a question gets no answer.
pub(super) fn send(socket: &UdpSocket, ends: Ends, datagram: &[u8]) -> io::Result<()> {
    // SAFETY: plain C structs of integers, for which all zeros are a valid value.
    let (mut v4, mut v6): (libc::in_pktinfo, libc::in6_pktinfo) = unsafe { mem::zeroed() };
    match ends.local {
        SocketAddr::V4(local) => {
            v4.ipi_spec_dst.s_addr = local.ip().to_bits().to_be();
            let kind = (libc::IPPROTO_IP, libc::IP_PKTINFO);
            send_with(socket, ends.peer, datagram, kind, v4)
        }
        SocketAddr::V6(local) => {
            (v6.ipi6_addr.s6_addr, v6.ipi6_ifindex) = (local.ip().octets(), local.scope_id());
            let kind = (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO);
            send_with(socket, ends.peer, datagram, kind, v6)
        }
    }
}

fn send_with<T: Copy>(
    socket: &UdpSocket,
    peer: SocketAddr,
    datagram: &[u8],
    (level, kind): (libc::c_int, libc::c_int),
    value: T,
) -> io::Result<()> {
    let (peer, mut control) = (SockAddr::from(peer), NO_CONTROL);
    let value_bytes = u32::try_from(mem::size_of::<T>()).expect("control messages are small");
    let mut part = libc::iovec {
        iov_base: datagram.as_ptr().cast_mut().cast(),
        iov_len: datagram.len(),
    };
    // SAFETY: all zeros are a valid header. The control buffer is aligned for a control message, and
    // the assertion shows that it holds this one. The header points to the address, the datagram
    // and that buffer, which live through the call. The kernel only reads them.
    let sent = unsafe {
        let space = libc::CMSG_SPACE(value_bytes) as usize;
        assert!(space <= mem::size_of_val(&control));
        let mut header: libc::msghdr = mem::zeroed();
        (header.msg_name, header.msg_namelen) = (peer.as_ptr().cast_mut().cast(), peer.len());
        (header.msg_iov, header.msg_iovlen) = (&raw mut part, 1);
        (header.msg_control, header.msg_controllen) = ((&raw mut control).cast(), space as _);
        let message = libc::CMSG_FIRSTHDR(&raw const header);
        ((*message).cmsg_level, (*message).cmsg_type) = (level, kind);
        (*message).cmsg_len = libc::CMSG_LEN(value_bytes) as _;
        libc::CMSG_DATA(message).cast::<T>().write_unaligned(value);
        libc::sendmsg(socket.as_raw_fd(), &raw const header, libc::MSG_DONTWAIT)
    };
    if sent < 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(())
}

/// A listening socket asks for no other control message, so this is the first one.
fn local_address(header: &libc::msghdr, port: u16) -> Option<SocketAddr> {
    // SAFETY: `receive` passes a header that the kernel has just filled, and whose control buffer is
    // alive and has room for either message. Level and type say which struct the data holds.
    unsafe {
        let message = libc::CMSG_FIRSTHDR(header);
        if message.is_null() {
            return None;
        }
        let data = libc::CMSG_DATA(message);
        match ((*message).cmsg_level, (*message).cmsg_type) {
            (libc::IPPROTO_IP, libc::IP_PKTINFO) => {
                let info = data.cast::<libc::in_pktinfo>().read_unaligned();
                let ip = Ipv4Addr::from_bits(u32::from_be(info.ipi_addr.s_addr));
                Some(SocketAddr::new(IpAddr::V4(ip), port))
            }
            (libc::IPPROTO_IPV6, libc::IPV6_PKTINFO) => {
                let info = data.cast::<libc::in6_pktinfo>().read_unaligned();
                let ip = Ipv6Addr::from(info.ipi6_addr.s6_addr);
                // Only a link-local address needs its interface. Other answers follow the routes.
                let scope = info.ipi6_ifindex * u32::from(ip.is_unicast_link_local());
                Some(SocketAddrV6::new(ip, port, 0, scope).into())
            }
            _ => None,
        }
    }
}

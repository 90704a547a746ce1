//! Identifies the node that opened a loopback connection.
//!
//! The kernel's `sock_diag` interface finds one socket in constant time. Reading `/proc/net/tcp` instead takes time in
//! proportion to all recent connections on the machine, which can exceed a node's connect timeout.

use std::io;
use std::net::SocketAddr;

use rustix::io::Errno;
use rustix::net::{AddressFamily, RecvFlags, SendFlags, SocketFlags, SocketType, netlink};

/// The owner of the connecting socket.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Caller {
    Node(u64),
    Client,
    /// The caller has already closed its socket.
    Gone,
}

/// Finds the owner of the connection `from` → `to` among `nodes`, which are pairs of a node id and a process id.
pub(super) fn identify_caller(
    from: SocketAddr,
    to: SocketAddr,
    nodes: impl IntoIterator<Item = (u64, u32)>,
) -> io::Result<Caller> {
    let Some(inode) = inode_of(from, to)? else { return Ok(Caller::Gone) };
    let name = format!("socket:[{inode}]");
    let holds = |pid: u32| {
        let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.filter_map(|file| std::fs::read_link(file.path()).ok()).any(|file| file.as_os_str() == name.as_str())
    };
    Ok(nodes.into_iter().find(|(_, pid)| holds(*pid)).map_or(Caller::Client, |(node, _)| Caller::Node(node)))
}

/// The inode of the socket at `from`, or `None` if it is closed. See sock_diag(7) for the layouts.
fn inode_of(from: SocketAddr, to: SocketAddr) -> io::Result<Option<u32>> {
    const SOCK_DIAG_BY_FAMILY: u16 = 20;
    let (SocketAddr::V4(from), SocketAddr::V4(to)) = (from, to) else { return Err(Errno::AFNOSUPPORT.into()) };
    let mut request = [0; 72];
    let mut put = |offset: usize, bytes: &[u8]| request[offset..][..bytes.len()].copy_from_slice(bytes);
    // struct nlmsghdr
    put(0, &72_u32.to_ne_bytes());
    put(4, &SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    put(6, &(libc::NLM_F_REQUEST as u16).to_ne_bytes());
    // struct inet_diag_req_v2, ending with INET_DIAG_NOCOOKIE
    put(16, &[libc::AF_INET as u8, libc::IPPROTO_TCP as u8]);
    put(24, &from.port().to_be_bytes());
    put(26, &to.port().to_be_bytes());
    put(28, &from.ip().octets());
    put(44, &to.ip().octets());
    put(64, &[0xff; 8]);

    let protocol = Some(netlink::SOCK_DIAG);
    let kernel = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::DGRAM, SocketFlags::CLOEXEC, protocol)?;
    rustix::net::send(&kernel, &request, SendFlags::empty())?;
    let mut reply = [0; 1024];
    rustix::net::recv(&kernel, &mut reply[..], RecvFlags::empty())?;
    let word = |offset: usize| std::array::from_fn(|i| reply[offset + i]);
    if reply[4..6] == SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        // inet_diag_msg.idiag_inode
        return Ok(Some(u32::from_ne_bytes(word(84))).filter(|inode| *inode != 0));
    }
    // nlmsgerr.error
    match -i32::from_ne_bytes(word(16)) {
        libc::ENOENT => Ok(None),
        errno => Err(io::Error::from_raw_os_error(errno)),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn the_caller_is_identified_by_its_process_until_it_closes() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let to = listener.local_addr().unwrap();
        let caller = TcpStream::connect(to).unwrap();
        let (_called, from) = listener.accept().unwrap();
        let nodes = [(1, 1), (2, std::process::id())];
        assert_eq!(identify_caller(from, to, nodes).unwrap(), Caller::Node(2));
        assert_eq!(identify_caller(from, to, []).unwrap(), Caller::Client);
        // Connections to different destinations can share a local port.
        assert_eq!(identify_caller(from, "127.0.0.1:1".parse().unwrap(), nodes).unwrap(), Caller::Gone);
        drop(caller);
        assert_eq!(identify_caller(from, to, nodes).unwrap(), Caller::Gone);
    }
}

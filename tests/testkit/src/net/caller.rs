//! Identifies the node that opened a loopback connection, from the sockets listed in `/proc`.

use std::net::SocketAddr;
use std::time::Duration;

use drover_keys::NodeId;

/// How many lookups may fail before the caller is assumed to be a client.
const MAX_LOOKUPS: u32 = 100;
/// The delay between lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_millis(2);

/// A TCP connection. Both addresses are needed, because other connections may share either one.
#[derive(Debug, Clone, Copy)]
pub(super) struct Connection {
    pub from: SocketAddr,
    pub to: SocketAddr,
}

/// Returns the node whose process opened the connection, or `None` for a client.
pub(super) async fn identify_caller(connection: Connection, nodes: &[(NodeId, u32)]) -> Option<NodeId> {
    for _ in 0..MAX_LOOKUPS {
        match caller_of(connection, nodes) {
            Caller::Node(node) => return Some(node),
            Caller::This => return None,
            Caller::Unknown => tokio::time::sleep(LOOKUP_INTERVAL).await,
        }
    }
    None
}

/// The owner of a socket.
#[derive(Debug, PartialEq, Eq)]
enum Caller {
    Node(NodeId),
    /// This process, which is a client.
    This,
    /// Another program, or a missed lookup: the kernel omits some sockets from its table while connections open and
    /// close.
    Unknown,
}

fn caller_of(connection: Connection, nodes: &[(NodeId, u32)]) -> Caller {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let Some(inode) = inode_of(&table, connection) else { return Caller::Unknown };
    let name = format!("socket:[{inode}]");
    let holds = |pid: u32| {
        let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.filter_map(|file| std::fs::read_link(file.path()).ok()).any(|file| file.as_os_str() == name.as_str())
    };
    match nodes.iter().find(|(_, pid)| holds(*pid)) {
        Some((node, _)) => Caller::Node(*node),
        None if holds(std::process::id()) => Caller::This,
        None => Caller::Unknown,
    }
}

/// Finds the inode of the caller's socket in a table in `/proc/net/tcp` format.
fn inode_of(table: &str, connection: Connection) -> Option<u64> {
    let (from, to) = (proc_address(connection.from)?, proc_address(connection.to)?);
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = rows.find(|fields| fields.get(1..3).is_some_and(|ends| ends == [from.as_str(), to.as_str()]))?;
    row.get(9)?.parse().ok()
}

/// Formats an address as in `/proc/net/tcp`.
fn proc_address(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    // The kernel prints the four bytes as one native-endian number.
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn the_caller_is_identified_by_its_process() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        let (_caller, accepted) = tokio::join!(TcpStream::connect(to), listener.accept());
        let connection = Connection { from: accepted.unwrap().1, to };
        let nodes = [(NodeId(1), 1), (NodeId(2), std::process::id())];
        assert_eq!(identify_caller(connection, &nodes).await, Some(NodeId(2)));
        assert_eq!(caller_of(connection, &[]), Caller::This);
    }

    #[test]
    fn a_connection_is_matched_by_both_addresses() {
        // Connections to different destinations can share a local port, and closed ones stay in the table for a while.
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                       0: 0100007F:9C40 0100007F:1F91 06 00000000:00000000 03:00000D5C 00000000     0        0 0 3 0\n\
                       1: 0100007F:9C40 0100007F:1F92 01 00000000:00000000 00:00000000 00000000     0        0 77 1 0\n\
                       2: 0100007F:9C40 0100007F:1F90 01 00000000:00000000 00:00000000 00000000     0        0 88 1 0\n";
        let from = "127.0.0.1:40000".parse().unwrap();
        let inode = |to: &str| inode_of(table, Connection { from, to: to.parse().unwrap() });
        assert_eq!((inode("127.0.0.1:8080"), inode("127.0.0.1:8082")), (Some(88), Some(77)));
        assert_eq!(inode("127.0.0.1:8083"), None);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn the_caller_is_identified_under_connection_churn() {
        let others = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = others.local_addr().unwrap();
        let busy = tokio::spawn(async move {
            let mut held = std::collections::VecDeque::new();
            loop {
                let (calls, called) = tokio::join!(TcpStream::connect(at), others.accept());
                let calls = calls.unwrap();
                // Skip TIME_WAIT, which would soon exhaust the ports.
                calls.set_zero_linger().unwrap();
                held.push_back((calls, called.unwrap().0));
                if held.len() > 200 {
                    held.pop_front();
                }
            }
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let nodes = [(NodeId(2), std::process::id())];
        let to = listener.local_addr().unwrap();
        for _ in 0..200 {
            let (_caller, accepted) = tokio::join!(TcpStream::connect(to), listener.accept());
            let connection = Connection { from: accepted.unwrap().1, to };
            assert_eq!(identify_caller(connection, &nodes).await, Some(NodeId(2)));
        }
        busy.abort();
    }
}

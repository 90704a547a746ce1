//! Identifies the node that opened a loopback connection, from the sockets listed in `/proc`.

use std::net::SocketAddr;
use std::time::Duration;

use drover_keys::NodeId;

/// How often it is looked who calls, before it is taken for a client.
const LOOKS: u32 = 100;
/// Pause between two looks.
const BETWEEN_LOOKS: Duration = Duration::from_millis(2);

/// A connection, by its two ends: other connections may have either of them.
#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub from: SocketAddr,
    pub to: SocketAddr,
}

/// Which node's process holds the calling end of a connection; `None`: a client's.
pub(super) async fn who_calls(call: Call, nodes: &[(NodeId, u32)]) -> Option<NodeId> {
    for _ in 0..LOOKS {
        match caller_of(call, nodes) {
            Caller::Node(node) => return Some(node),
            Caller::This => return None,
            Caller::Unseen => tokio::time::sleep(BETWEEN_LOOKS).await,
        }
    }
    None
}

/// Who holds a socket.
#[derive(Debug, PartialEq, Eq)]
enum Caller {
    Node(NodeId),
    /// This process, which is a client.
    This,
    /// Another program, or nobody was seen: while connections come and go, the kernel leaves some out of its table.
    Unseen,
}

fn caller_of(call: Call, nodes: &[(NodeId, u32)]) -> Caller {
    let table = std::fs::read_to_string("/proc/net/tcp").unwrap_or_default();
    let Some(inode) = inode_of(&table, call) else { return Caller::Unseen };
    let name = format!("socket:[{inode}]");
    let holds = |pid: u32| {
        let files = std::fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
        files.filter_map(|file| std::fs::read_link(file.path()).ok()).any(|file| file.as_os_str() == name.as_str())
    };
    match nodes.iter().find(|(_, pid)| holds(*pid)) {
        Some((node, _)) => Caller::Node(*node),
        None if holds(std::process::id()) => Caller::This,
        None => Caller::Unseen,
    }
}

/// The number of the socket at the calling end, in a table of the form of `/proc/net/tcp`.
fn inode_of(table: &str, call: Call) -> Option<u64> {
    let (from, to) = (written(call.from)?, written(call.to)?);
    let mut rows = table.lines().map(|line| line.split_whitespace().collect::<Vec<_>>());
    let row = rows.find(|fields| fields.get(1..3).is_some_and(|ends| ends == [from.as_str(), to.as_str()]))?;
    row.get(9)?.parse().ok()
}

/// As the kernel writes an address into that table.
fn written(address: SocketAddr) -> Option<String> {
    let SocketAddr::V4(address) = address else { return None };
    // The kernel prints the four bytes as one number in the order of the machine.
    Some(format!("{:08X}:{:04X}", u32::from_ne_bytes(address.ip().octets()), address.port()))
}

#[cfg(test)]
mod tests {
    use tokio::net::{TcpListener, TcpStream};

    use super::*;

    #[tokio::test]
    async fn who_calls_is_known_by_its_process() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let to = listener.local_addr().unwrap();
        let (_caller, accepted) = tokio::join!(TcpStream::connect(to), listener.accept());
        let call = Call { from: accepted.unwrap().1, to };
        let nodes = [(NodeId(1), 1), (NodeId(2), std::process::id())];
        assert_eq!(who_calls(call, &nodes).await, Some(NodeId(2)));
        assert_eq!(caller_of(call, &[]), Caller::This);
    }

    #[test]
    fn a_connection_is_told_from_others_by_both_of_its_ends() {
        // A port serves for as many connections as go to different places, and stays in the table for a while when they are gone.
        let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n\
                       0: 0100007F:9C40 0100007F:1F91 06 00000000:00000000 03:00000D5C 00000000     0        0 0 3 0\n\
                       1: 0100007F:9C40 0100007F:1F92 01 00000000:00000000 00:00000000 00000000     0        0 77 1 0\n\
                       2: 0100007F:9C40 0100007F:1F90 01 00000000:00000000 00:00000000 00000000     0        0 88 1 0\n";
        let from = "127.0.0.1:40000".parse().unwrap();
        let inode = |to: &str| inode_of(table, Call { from, to: to.parse().unwrap() });
        assert_eq!((inode("127.0.0.1:8080"), inode("127.0.0.1:8082")), (Some(88), Some(77)));
        assert_eq!(inode("127.0.0.1:8083"), None);
    }

    #[tokio::test(flavor = "multi_thread")]
    async fn who_calls_is_known_while_other_connections_come_and_go() {
        let others = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let at = others.local_addr().unwrap();
        let busy = tokio::spawn(async move {
            let mut held = std::collections::VecDeque::new();
            loop {
                let (calls, called) = tokio::join!(TcpStream::connect(at), others.accept());
                let calls = calls.unwrap();
                // Nothing is left of it when it ends, else there would soon be no ports.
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
            let call = Call { from: accepted.unwrap().1, to };
            assert_eq!(who_calls(call, &nodes).await, Some(NodeId(2)));
        }
        busy.abort();
    }
}

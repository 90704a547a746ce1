//! Exchanges the notices of sleeping groups, in one message per peer (`docs/internals/design/0043-idle-groups.md`).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_config::Config;
use drover_coordinator::GroupDirectory;
use drover_transport::PeerPool;
use drover_types::{GroupId, NodeId};
use prost::Message;

use super::millis;

/// The name under which nodes answer [`Notices`].
const PORT: &str = "sleep";

/// The positions of a node's sleeping leaders. The answer has those of the running replicas among their followers.
#[derive(Message)]
struct Notices {
    #[prost(btree_map = "uint64, message", tag = "1")]
    groups: BTreeMap<u64, Position>,
    /// The time until the next message. Zero in an answer.
    #[prost(uint32, tag = "2")]
    interval_ms: u32,
}

#[derive(PartialEq, Message)]
struct Position {
    #[prost(uint64, tag = "1")]
    term: u64,
    #[prost(uint64, tag = "2")]
    applied: u64,
}

/// Answers notices from now on. The returned task puts idle leaders to sleep.
pub fn start(
    config: &Config,
    directory: Arc<GroupDirectory>,
    peers: Arc<PeerPool>,
) -> impl Future<Output = ()> + use<> {
    // The directory's groups keep the pool.
    let asked = Arc::downgrade(&directory);
    peers.serve_port(PORT, move |leader, notices| {
        Box::pin(std::future::ready(Ok(asked.upgrade().and_then(|directory| answer(&directory, leader, notices)))))
    });
    let idle_after = config.raft.idle_after;
    let heartbeat = config.raft.heartbeat;
    let timeout = config.raft.election_min;
    // Health and repair expect a follower to respond every few seconds, however long the election timeout is.
    let interval = timeout.min(heartbeat.max(Duration::from_secs(1)));
    async move {
        if idle_after.is_zero() {
            return;
        }
        loop {
            tokio::time::sleep(interval).await;
            for (node, groups) in poll(&directory, idle_after) {
                let notices = Notices { groups, interval_ms: millis(interval) as u32 };
                tokio::spawn(send(Arc::clone(&directory), Arc::clone(&peers), node, notices, timeout));
            }
        }
    }
}

/// Returns the sleeping leaders by follower. The default group issues timestamps, so it never sleeps.
fn poll(directory: &GroupDirectory, idle_after: Duration) -> BTreeMap<NodeId, BTreeMap<u64, Position>> {
    let now = Instant::now();
    let mut all = BTreeMap::<_, BTreeMap<_, _>>::new();
    for (id, group) in directory.all_running() {
        if id != GroupId::DEFAULT
            && let Some(((term, applied), followers)) = group.poll_sleep(idle_after, now)
        {
            for node in followers {
                all.entry(node).or_default().insert(id.0, Position { term, applied });
            }
        }
    }
    all
}

/// Any failure counts as silence, as that of a heartbeat does.
async fn send(directory: Arc<GroupDirectory>, peers: Arc<PeerPool>, node: NodeId, notices: Notices, timeout: Duration) {
    let deadline = tokio::time::Instant::now() + timeout;
    let Ok(Some(answer)) = peers.ask_port_once(node, PORT, notices.encode_to_vec().into(), deadline).await else {
        return;
    };
    for (id, theirs) in Notices::decode(answer).unwrap_or_default().groups {
        if let (Some(group), Some(ours)) = (directory.running(GroupId(id)), notices.groups.get(&id)) {
            group.notice_answered(node, (ours.term, ours.applied), (theirs.term, theirs.applied));
        }
    }
}

fn answer(directory: &GroupDirectory, leader: NodeId, notices: Bytes) -> Option<Bytes> {
    let Notices { groups, interval_ms } = Notices::decode(notices).ok()?;
    let now = Instant::now();
    let interval = Duration::from_millis(interval_ms.into());
    let groups = groups.into_iter().filter_map(|(id, theirs)| {
        let group = directory.running(GroupId(id)).filter(|group| !group.is_withdrawn())?;
        let (term, applied) = group.notice(leader, theirs.term, interval, now);
        Some((id, Position { term, applied }))
    });
    Some(Notices { groups: groups.collect(), interval_ms: 0 }.encode_to_vec().into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn notices_keep_their_bytes() {
        let notices = Notices { groups: [(2, Position { term: 3, applied: 4 })].into(), interval_ms: 5 };
        assert_eq!(notices.encode_to_vec(), [0x0a, 8, 8, 2, 0x12, 4, 8, 3, 0x10, 4, 0x10, 5]);
    }
}

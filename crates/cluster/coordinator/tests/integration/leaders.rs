//! Leader discovery when a node is unresponsive or unreachable.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::{Dispatcher, GroupDirectory, Repeat, RouteCache, op};
use drover_types::{Error, GroupId, NodeId, Reason};
use drover_wire::{GroupReply, encode_group_response};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::support::peer::{Handler, pool, start_peer};

const GROUP: GroupId = GroupId(2);
const ME: NodeId = NodeId(1);
const FIRST: NodeId = NodeId(2);
const SECOND: NodeId = NodeId(3);
const TIMEOUT: Duration = Duration::from_secs(30);

/// A dispatcher and two peers that hold the group.
struct World {
    dispatcher: Dispatcher,
    servers: Vec<JoinHandle<()>>,
    _dir: tempfile::TempDir,
}

impl Drop for World {
    fn drop(&mut self) {
        self.servers.iter().for_each(JoinHandle::abort);
    }
}

impl World {
    /// A peer without a handler is unreachable.
    async fn start(others: [(NodeId, Option<Handler>); 2]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let peers = pool(dir.path(), ME);
        let directory = Arc::new(GroupDirectory::default());
        directory.set_members(GROUP, others.iter().map(|(node, _)| *node).collect());
        let mut servers = Vec::new();
        for (node, handler) in others {
            match handler {
                Some(handler) => {
                    let (address, server) = start_peer(dir.path(), node, handler).await;
                    peers.set_address(node, &address);
                    servers.push(server);
                }
                // Nothing listens on this port.
                None => peers.set_address(node, "127.0.0.1:1"),
            }
        }
        Self { dispatcher: Dispatcher::new(ME, directory, peers, RouteCache::unknown()), servers, _dir: dir }
    }

    async fn forget_jobs(&self, limit: Duration) -> Result<bool, Error> {
        let op = op::group::forget_jobs(drover_types::JobId(1));
        self.dispatcher.send(GROUP, op, Repeat::Recognised, Instant::now() + limit).await
    }
}

fn leads() -> Handler {
    Arc::new(|_| async { encode_group_response(Ok(GroupReply::Moved(true))) }.boxed())
}

#[tokio::test]
async fn an_unresponsive_node_is_tried_last_on_the_next_request() {
    let asked = Arc::new(Mutex::new(0));
    let seen = Arc::clone(&asked);
    let silent: Handler = Arc::new(move |_| {
        *seen.lock() += 1;
        std::future::pending().boxed()
    });
    let world = World::start([(FIRST, Some(silent)), (SECOND, Some(leads()))]).await;
    // The silent node is the cached leader, and the deadline is shorter than the attempt timeout.
    world.dispatcher.answered_as_leader(GROUP, FIRST);
    let error = world.forget_jobs(Duration::from_millis(300)).await.unwrap_err();
    assert!(matches!(error.reason, Reason::Timeout | Reason::TimeoutIndefinite), "{error}");
    assert!(world.forget_jobs(TIMEOUT).await.unwrap());
    assert_eq!(*asked.lock(), 1, "the silent node is not tried again");
    assert_eq!(world.dispatcher.believed_leader(GROUP), Some(SECOND));
}

#[tokio::test]
async fn a_follower_forwards_a_request_to_an_unreachable_leader() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&asked);
    let follows: Handler = Arc::new(move |request| {
        seen.lock().push(request.pass_on);
        let follows =
            Error::definite(Reason::NotLeader, "another one leads; nothing happened").leader_hint(Some(FIRST));
        let answer = if request.pass_on { Ok(GroupReply::Moved(true)) } else { Err(follows) };
        async move { encode_group_response(answer) }.boxed()
    });
    let world = World::start([(FIRST, None), (SECOND, Some(follows))]).await;
    assert!(world.forget_jobs(TIMEOUT).await.unwrap());
    assert_eq!(*asked.lock(), [false, true]);
}

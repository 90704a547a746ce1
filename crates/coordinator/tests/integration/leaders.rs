//! Who leads a group is found, although somebody does not answer or cannot be reached.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::{Dispatcher, GroupDirectory, Repeat, RouteCache};
use drover_keys::{GroupId, NodeId};
use drover_kv::{Error, Reason};
use drover_wire::{GroupAnswer, GroupOp, encode_group_response};
use futures::FutureExt;
use parking_lot::Mutex;
use tokio::task::JoinHandle;

use crate::support::peer::{Answers, play, pool};

const GROUP: GroupId = GroupId(2);
const ME: NodeId = NodeId(1);
const FIRST: NodeId = NodeId(2);
const SECOND: NodeId = NodeId(3);
const PATIENCE: Duration = Duration::from_secs(30);

/// A node that asks two others, which hold the group.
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
    /// Whoever has no answers cannot be reached.
    async fn start(others: [(NodeId, Option<Answers>); 2]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let (peers, directory) = (pool(dir.path(), ME), Arc::new(GroupDirectory::default()));
        directory.set_members(GROUP, others.iter().map(|(node, _)| *node).collect());
        let mut servers = Vec::new();
        for (node, answers) in others {
            match answers {
                Some(answers) => {
                    let (address, server) = play(dir.path(), node, answers).await;
                    peers.set_address(node, &address);
                    servers.push(server);
                }
                // Nobody listens on this port.
                None => peers.set_address(node, "127.0.0.1:1"),
            }
        }
        Self { dispatcher: Dispatcher::new(ME, directory, peers, RouteCache::unknown()), servers, _dir: dir }
    }

    async fn forget_jobs(&self, limit: Duration) -> Result<GroupAnswer, Error> {
        let op = GroupOp::ForgetJobs { below: drover_keys::JobId(1) };
        self.dispatcher.call(GROUP, op, Repeat::Recognised, Instant::now() + limit).await
    }
}

fn leads() -> Answers {
    Arc::new(|_| async { encode_group_response(Ok(GroupAnswer::Moved(true))) }.boxed())
}

#[tokio::test]
async fn one_who_says_nothing_is_asked_after_the_others_the_next_time() {
    let asked = Arc::new(Mutex::new(0));
    let seen = Arc::clone(&asked);
    let silent: Answers = Arc::new(move |_| {
        *seen.lock() += 1;
        std::future::pending().boxed()
    });
    let world = World::start([(FIRST, Some(silent)), (SECOND, Some(leads()))]).await;
    // He has led before, and whoever asks has less time than it takes to give one node up.
    world.dispatcher.answered_as_leader(GROUP, FIRST);
    let error = world.forget_jobs(Duration::from_millis(300)).await.unwrap_err();
    assert!(matches!(error.reason, Reason::Timeout | Reason::TimeoutIndefinite), "{error}");
    assert_eq!(world.forget_jobs(PATIENCE).await.unwrap(), GroupAnswer::Moved(true));
    assert_eq!(*asked.lock(), 1, "he was not asked again");
    assert_eq!(world.dispatcher.believed_leader(GROUP), Some(SECOND));
}

#[tokio::test]
async fn a_leader_who_cannot_be_reached_gets_the_request_from_who_reaches_him() {
    let asked = Arc::new(Mutex::new(Vec::new()));
    let seen = Arc::clone(&asked);
    let follows: Answers = Arc::new(move |request| {
        seen.lock().push(request.pass_on);
        let follows =
            Error::definite(Reason::NotLeader, "another one leads; nothing happened").leader_hint(Some(FIRST));
        let answer = if request.pass_on { Ok(GroupAnswer::Moved(true)) } else { Err(follows) };
        async move { encode_group_response(answer) }.boxed()
    });
    let world = World::start([(FIRST, None), (SECOND, Some(follows))]).await;
    assert_eq!(world.forget_jobs(PATIENCE).await.unwrap(), GroupAnswer::Moved(true));
    assert_eq!(*asked.lock(), [false, true]);
}

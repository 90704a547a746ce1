//! What wakes the task that follows a replica's role.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Wake, Waker};

use drover_raftgroup::LeaderWatch;
use drover_types::NodeId;

use crate::support::cluster::{Cluster, long_timeouts};
use crate::support::soon;

#[derive(Default)]
struct WakeUps(AtomicUsize);

impl Wake for WakeUps {
    fn wake(self: Arc<Self>) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn entries_wake_no_role_watcher_and_a_transfer_wakes_both() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, follower, _] = cluster.roles();
    cluster.put(leader, "k", "v").await.unwrap();
    cluster.caught_up(leader).await;
    let [mut old, mut new] = [leader, follower].map(|id| LeaderWatch::new(NodeId(id), cluster.group(id).raft()));
    let first = old.elected().await.unwrap();
    let mut change = Box::pin(futures::future::join(old.deposed(first), new.elected()));
    let wake_ups = Arc::new(WakeUps::default());
    assert!(change.as_mut().poll(&mut Context::from_waker(&Waker::from(Arc::clone(&wake_ups)))).is_pending());
    for _ in 0..10 {
        cluster.put(leader, "k", "v").await.unwrap();
    }
    assert_eq!(wake_ups.0.load(Ordering::SeqCst), 0);

    cluster.group(leader).transfer_leadership(NodeId(follower), soon()).await.unwrap();
    let (is_running, second) = change.await;
    assert!(is_running && second.unwrap().term > first.term);
    cluster.close().await;
    assert_eq!((old.elected().await, new.elected().await), (None, None));
}

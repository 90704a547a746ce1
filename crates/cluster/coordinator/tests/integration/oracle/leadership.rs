//! The oracle on a leader that is partitioned from its group.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_coordinator::oracle::{Oracle, OracleCore, OracleOptions, Spacing};
use drover_raftgroup::GroupOptions;
use drover_types::{ManualClock, PhysicalMs};
use tokio_util::sync::CancellationToken;

use crate::oracle::support::cluster::{Cluster, long_timeouts};
use crate::oracle::support::soon;

fn ms(ms: u64) -> PhysicalMs {
    PhysicalMs::new(ms).unwrap()
}

fn within(ms: u64) -> Instant {
    Instant::now() + Duration::from_millis(ms)
}

/// Starts an oracle on the leader and issues one timestamp. The oracle runs until the token is cancelled.
async fn oracle(cluster: &Cluster, leader: u64) -> (Arc<Oracle>, Arc<ManualClock>, CancellationToken) {
    let clock = Arc::new(ManualClock::new(ms(10_000)));
    let oracle = Oracle::new(Arc::clone(cluster.group(leader)), clock.clone(), None, OracleOptions::default());
    let stop = CancellationToken::new();
    tokio::spawn(Arc::clone(&oracle).run(stop.clone()));
    assert!(
        oracle.issue_spaced(1, Spacing::Multiples, None, soon()).await.map(|issued| issued.first).unwrap().physical()
            >= ms(10_000)
    );
    (oracle, clock, stop)
}

/// Hazard H29.
#[tokio::test(flavor = "multi_thread")]
async fn a_deposed_oracle_issues_nothing() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, a, b] = cluster.roles();
    let (oracle, _clock, stop) = oracle(&cluster, leader).await;
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    cluster.elected(a, &[a, b], "k", "v").await;
    assert!(oracle.is_leader(), "the old leader does not know of its successor yet");
    let issued = oracle.issue_spaced(1, Spacing::Multiples, None, within(100)).await.map(|issued| issued.first);
    assert!(issued.is_err(), "{issued:?}");
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread")]
async fn time_advances_while_the_clock_is_behind() {
    let cluster = Cluster::found(3, long_timeouts()).await;
    let [leader, ..] = cluster.roles();
    let (oracle, clock, stop) = oracle(&cluster, leader).await;
    clock.set(ms(0));
    // Further than the estimate runs before the next poll.
    let until = soon();
    let goal = oracle.last_issued().unwrap().physical().saturating_add_ms(1_500);
    while oracle.issue_spaced(1, Spacing::Multiples, None, until).await.map(|issued| issued.first).unwrap().physical()
        < goal
    {
        assert!(Instant::now() < until, "timestamps do not advance");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    stop.cancel();
}

/// Hazard H29.
#[tokio::test(flavor = "multi_thread")]
async fn a_ceiling_counts_once_it_is_committed() {
    let options = GroupOptions { election_max_ms: 4_000, ..long_timeouts() };
    let cluster = Cluster::found(3, options).await;
    let [leader, a, b] = cluster.roles();
    let (oracle, clock, stop) = oracle(&cluster, leader).await;
    // The leader still has its lease but can no longer commit.
    cluster.cut(leader, a);
    cluster.cut(leader, b);
    clock.set(ms(20_000));
    let committed = cluster.group(leader).fsm().state().oracle_ceiling.physical;
    for _ in 0..3 {
        if let Ok(drover_types::Issued { first, .. }) =
            oracle.issue_spaced(OracleCore::MAX_COUNT, Spacing::Multiples, None, within(300)).await
        {
            assert!(first.physical() <= committed, "{first} is above the ceiling at {committed:?}");
        }
    }
    stop.cancel();
}

//! Backups of a busy cluster.

use std::sync::Arc;

use drover_client::{End, JobPhase};
use drover_guards::{CrashPoint, Moment, TxnEntry};
use drover_testkit::moves::{Pace, Shuttle};
use drover_testkit::nemesis::{Fault, inject_faults};
use drover_workloads::{Bank, BankReport};
use tokio_util::sync::CancellationToken;

use super::*;

/// Takes backups throughout transfers, `faults` and moves, and restores several moments into one node.
async fn restores_equal_scans(moves: usize, faults: impl AsyncFnOnce(&Site, &BankReport)) {
    let source = Site::start(Cluster::builder().data_groups(2).set("txn.lock_ttl_ms", 2_000)).await;
    let bank = Bank { accounts: 12, initial_balance: 100 };
    bank.fill(&source.client).await.unwrap();
    source.client.put_ttl("ttl/first", "v", HOUR).await.unwrap();
    source.client.put("ttl/gone", "v").await.unwrap();
    let mut writers = Vec::new();
    for node in source.cluster.node_ids() {
        writers.push(source.cluster.client_of(node).await.unwrap());
    }
    let report = Arc::new(BankReport::default());
    let stop = CancellationToken::new();
    let healed = CancellationToken::new();
    let interval = Interval::new("g", End::Key("n".into())).unwrap();
    let groups = source.cluster.data_groups();
    let shuttle = Shuttle { client: source.client.clone(), interval, groups: [groups[0], groups[1]] };
    let backup = async |flags: &str| -> Timestamp {
        text(&source.json(&format!("backup create REPO {flags}")).await["at"]).parse().unwrap()
    };
    let scenario = async {
        let first = backup("").await;
        source.client.put_ttl("ttl/second", "v", HOUR).await.unwrap();
        source.client.put_ttl("ttl/gone", "v", Duration::from_millis(1)).await.unwrap();
        tokio::join!(
            async {
                faults(&source, &report).await;
                healed.cancel();
            },
            async {
                for _ in 0..moves {
                    // A move finishes however slow the machine is.
                    let job = shuttle.begin(Pace { max_pause: Some(TIMEOUT), ..Pace::default() }).await.unwrap();
                    assert_eq!(shuttle.ended(job, 2 * TIMEOUT).await.unwrap(), JobPhase::Done);
                }
                healed.cancelled().await;
                stop.cancel();
            },
            async {
                while !stop.is_cancelled() {
                    backup("--incremental").await;
                }
            },
        );
        first
    };
    let ((), first) = tokio::join!(bank.run(writers, Vec::new(), &report, &stop), scenario);
    let last = backup("--incremental").await;

    let target = Site { repository: source.repository.clone(), ..Site::start(one_node()).await };
    target.wait_past(last).await;
    for quarter in 0..=4 {
        let at = Timestamp::from_raw(first.raw() + (last.raw() - first.raw()) * quarter / 4);
        target.clear().await;
        target.json(&format!("restore REPO --at {at}")).await;
        let mut expected = source.rows(Some(at)).await;
        expected.retain(|(.., expiry)| expiry.is_none_or(|expiry| expiry > last));
        assert_eq!(target.rows(None).await, expected, "at {at}");
        bank.audit(&target.client).await.unwrap();
    }
    assert_eq!(target.rows(None).await.iter().filter(|(.., expiry)| expiry.is_some()).count(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restore_equals_a_scan_despite_moves_and_a_leader_that_dies_after_deciding_a_commit() {
    restores_equal_scans(1, async |source, _| {
        let Site { cluster, .. } = source;
        let victim = cluster.node(cluster.leader(cluster.data_groups()[0], TIMEOUT).await.unwrap());
        let point = CrashPoint::Txn(TxnEntry::Decide, Moment::Answered);
        victim.arm(Some(point), None).unwrap();
        victim.wait_crash(point, TIMEOUT).await.unwrap();
        victim.arm(None, None).unwrap();
        victim.start().unwrap();
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_restore_equals_a_scan_despite_many_moves_and_faults() {
    restores_equal_scans(4, async |Site { cluster, .. }, report| {
        let faults = [Fault::KillLeader, Fault::CrashCoordinator, Fault::KillLeader];
        inject_faults(cluster, &cluster.groups(), &faults, 7, 3, &|| report.transfers()).await.unwrap();
    })
    .await;
}

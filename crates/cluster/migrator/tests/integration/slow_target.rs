//! Runs jobs whose target is slow.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use drover_catalog::job::{JobOptions, JobPhase};
use drover_coordinator::Replica;
use drover_migrator::MigratorOptions;
use drover_types::JobId;

use crate::moves::{SLOW, ended, generous_budget};
use crate::support::{Fixture, Held, LEFT, range, soon};

/// Starts a job whose first chunk the target holds. That chunk shows the driver how slow the target is.
async fn start_held(fixture: &Fixture, options: JobOptions) -> JobId {
    // Keys with digits sort before this one, so the backfill leaves them to the tracker.
    fixture.put("xz", "value").await.unwrap();
    fixture.here.held.send_replace(Held::All);
    let job = fixture.start(range("x", ""), LEFT, options).await;
    while fixture.here.received.load(Ordering::SeqCst) == 0 {
        tokio::time::sleep(SLOW).await;
    }
    job
}

#[tokio::test(flavor = "multi_thread")]
async fn one_export_serves_a_backlog_that_takes_several_rounds() {
    const ROWS: u64 = 25;
    let fixture = Fixture::without_tables(10 * SLOW).await;
    let _driven = fixture.drive(MigratorOptions { chunk_bytes: 1, ..MigratorOptions::default() });
    let job = start_held(&fixture, generous_budget()).await;
    for n in 0..ROWS {
        fixture.put(format!("x{n}"), "v").await.unwrap();
    }
    fixture.here.held.send_replace(Held::Nothing);
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
    let starts = fixture.here.exported_from.borrow().clone();
    assert!(starts.starts_with(&[0, ROWS - 1]), "{starts:?}");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_copy_that_throttling_cannot_save_sends_full_chunks() {
    // The target takes 500 KiB/s in the smallest chunks, and the writer keeps twice that.
    let fixture = Fixture::without_tables(50 * SLOW).await;
    let chunk_bytes = 4 << 20;
    let slowest_writers = 1 << 20;
    let catch_up = Duration::from_secs(30);
    let _driven = fixture.drive(MigratorOptions { chunk_bytes, slowest_writers, catch_up, ..Default::default() });
    let job = start_held(&fixture, JobOptions { max_pause_ms: 5_000, max_bytes_per_second: 0 }).await;
    let write = async {
        for n in 0..u32::MAX {
            fixture.put(format!("x{n}"), vec![b'v'; 100 << 10]).await.unwrap();
            if n >= 40 {
                fixture.here.held.send_replace(Held::Nothing);
                tokio::time::sleep(10 * SLOW).await;
            }
        }
    };
    tokio::select! {
        job = fixture.job(job, |job| ended(job) || job.phase == JobPhase::Failed) => {
            assert_eq!(job.phase, JobPhase::Done, "{job:?}");
        }
        () = write => unreachable!("the writer never stops"),
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn a_copy_gives_a_group_seconds_to_respond_and_keeps_its_figures_meanwhile() {
    let fixture = Fixture::without_tables(Duration::ZERO).await;
    let _driven = fixture.drive(MigratorOptions::default());
    let job = start_held(&fixture, generous_budget()).await;
    let began = std::time::Instant::now();
    let until = soon();
    fixture.directory.set(LEFT, Replica::Starting);
    fixture.here.held.send_replace(Held::Nothing);
    while fixture.waits_for(job) != "a leader of the target" {
        assert!(std::time::Instant::now() < until, "{}", fixture.waits_for(job));
        tokio::time::sleep(SLOW).await;
    }
    assert!(began.elapsed() > Duration::from_secs(4));
    assert!(fixture.directory.jobs().get(&[job])[0].bytes_copied > 0);
    fixture.directory.set(LEFT, Replica::Running(Arc::clone(&fixture.groups[&LEFT])));
    assert_eq!(fixture.job(job, ended).await.phase, JobPhase::Done);
}

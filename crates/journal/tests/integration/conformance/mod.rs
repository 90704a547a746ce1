//! One suite for every store. Each case gets an empty namespace, and each journal in it stands for a process.

mod calls;
mod convergence;
mod damage;
mod data;
mod exactly_once;
mod seeding;

use std::cell::Cell;

use drover_journal::{Error, IntMap, Journal, Map, Scalar, Set, Snapshot, Store};
use drover_minio::{BUCKET, CephProxy, Minio, SECRET_KEY};
use futures::FutureExt;
use futures::future::join_all;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;
use tokio::{join, spawn};

use crate::site::{COUNT, LOG, SOON, Site, add, flushed, manual, until};
use crate::stores::Fault::{HoldRequest, HoldResponse, HoldSecondPage, LoseRequest, LoseResponse, NotFound};
use crate::stores::Verb::{self, Delete, Get, Put};
use crate::stores::{Tap, s3};

/// A case that is missing from the list is dead code, which the lints refuse.
macro_rules! suite {
    ($($module:ident::$case:ident,)*) => {
        $(mod $case {
            use super::*;

            #[tokio::test]
            async fn in_memory() {
                $module::$case(Site::memory()).await;
            }

            #[tokio::test]
            async fn in_a_directory() {
                let dir = tempfile::tempdir().unwrap();
                $module::$case(Site::new(&Store::directory(&dir).unwrap(), "test")).await;
            }
        })*

        /// The cases share a server, which takes longer to start than most of them take to run.
        #[tokio::test]
        async fn every_case_passes_on_minio() {
            let minio = Minio::start();
            let store = s3(minio.endpoint(), BUCKET, SECRET_KEY);
            $(
                eprintln!(stringify!($case));
                Box::pin($module::$case(Site::new(&store, stringify!($case)))).await;
            )*
            refusals_name_their_cause(&minio).await;
            an_unchanged_rollup_is_not_downloaded(Site::new(&store, "idle")).await;
            a_store_that_refuses_quoted_etags_is_compacted(&minio).await;
        }
    };
}

suite! {
    calls::sixty_four_writers_need_under_a_tenth_of_a_put_per_call,
    calls::cancelling_an_accepted_write_reports_its_real_result,
    calls::cancellation_counts_only_while_a_write_is_queued,
    calls::a_flush_preempts_the_first_tick_and_its_deadline_aborts_its_requests,
    calls::close_drains_writes_aborts_flushes_and_is_idempotent,
    convergence::a_repeated_put_does_not_reorder_its_writer,
    convergence::clock_probes_let_an_idle_namespace_compact,
    convergence::replicas_agree_after_a_soak,
    damage::a_damaged_segment_fails_ticks_until_it_is_restored,
    damage::a_damaged_older_or_vanished_rollup_is_never_replaced,
    damage::a_listed_segment_that_is_never_found_ends_the_tick,
    damage::a_stray_object_is_an_error_unless_it_is_hidden,
    data::large_integers_and_struct_keys_survive_segment_and_rollup,
    data::namespaces_are_independent,
    exactly_once::a_put_delayed_past_a_fold_and_repeated_after_cleanup_counts_once,
    exactly_once::a_write_between_list_pages_is_not_skipped,
    exactly_once::a_compaction_at_any_step_of_a_tick_hides_nothing,
    exactly_once::a_compactor_that_loses_neither_writes_nor_deletes,
    exactly_once::a_retry_reuses_name_and_bytes,
    exactly_once::an_unknown_outcome_blocks_no_later_write_and_may_land,
    exactly_once::an_own_write_that_races_a_tick_is_visible_once,
    exactly_once::another_process_finishes_a_failed_cleanup,
    exactly_once::a_rollup_whose_response_is_lost_counts_once,
    seeding::a_seeder_that_loses_reads_the_winners_rollup,
    seeding::legacy_state_that_is_no_object_seeds_empty,
    seeding::a_failed_read_seeds_nothing,
    seeding::a_write_before_the_first_tick_seeds_first,
    seeding::a_reader_follows_and_never_writes,
}

async fn an_unchanged_rollup_is_not_downloaded(site: Site) {
    let (writer, _) = site.open().await;
    let (reader, tap) = site.open().await;
    assert_eq!((flushed(&reader).await, tap.downloads()), (0, 1));
    add(&writer, 1).await;
    assert_eq!(writer.compact().await.unwrap(), 1);
    for _ in 0..2 {
        assert_eq!((flushed(&reader).await, tap.downloads()), (1, 2));
    }
}

async fn a_store_that_refuses_quoted_etags_is_compacted(minio: &Minio) {
    let proxy = CephProxy::start(minio);
    let store = s3(proxy.endpoint(), BUCKET, SECRET_KEY);
    let site = Site::new(&store, "ceph");
    let (journal, _) = site.open().await;
    for total in 1..=2 {
        add(&journal, 1).await;
        assert_eq!(journal.compact().await.unwrap(), 1);
        assert_eq!((site.count().await, site.segments().await.len()), (total, 0));
    }
    assert!(proxy.refusals() > 0);
    exactly_once::a_compactor_that_loses_neither_writes_nor_deletes(Site::new(&store, "ceph-race")).await;
}

async fn refusals_name_their_cause(minio: &Minio) {
    for (bucket, key, cause) in [("absent", SECRET_KEY, "NoSuchBucket"), (BUCKET, "mistyped", "SignatureDoesNotMatch")]
    {
        let store = s3(minio.endpoint(), bucket, key);
        let error = Site::new(&store, "test").read().await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
        assert!(!format!("{store:?} {error:?}").contains(key));
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn replicas_agree_after_a_long_soak() {
    let dir = tempfile::tempdir().unwrap();
    let stores = [Store::memory(), Store::directory(&dir).unwrap()];
    join_all(stores.map(|store| convergence::soak(Site::new(&store, "test"), 250))).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn replicas_agree_after_a_long_soak_on_minio() {
    let minio = Minio::start();
    convergence::soak(Site::new(&s3(minio.endpoint(), BUCKET, SECRET_KEY), "test"), 120).await;
}

//! Ingestions into keyspaces.

use drover_catalog::CatalogCommandKind;
use drover_catalog::standby::{StandbyCommand, StandbyStep};
use drover_coordinator::IngestTarget;
use drover_coordinator::keyspace::Sender;
use drover_types::ingestion::Declined;
use drover_types::{KeyspaceId, Reason};

use super::adoption::*;
use crate::ingestion::{Got, MANY, ingest_into, ingest_through, rows};
use crate::support::{LEFT, RIGHT, side};

async fn ingest(fixture: &Adoption, keyspace: KeyspaceId, prefix: &str) -> Vec<(usize, Got)> {
    ingest_through(&fixture.coordinator, keyspace, fixture.now().await, rows(&[(prefix, MANY)])).await
}

#[tokio::test(flavor = "multi_thread")]
async fn rows_arrive_where_their_keyspace_is_stored() {
    let fixture = Adoption::new("a/").await;
    assert_eq!(ingest(&fixture, APP, "c").await, [(MANY, Got::Ingested)]);
    assert_eq!(ingest(&fixture, OTHER, "d").await, [(MANY, Got::Ingested)]);
    assert_eq!(ingest(&fixture, DEFAULT, "a/c").await, [(MANY, Got::Declined(Declined::Occupied))]);
    for (keyspace, key, exists) in [
        (APP, "c0007", true),
        (DEFAULT, "a/c0007", true),
        (DEFAULT, "c0007", false),
        (OTHER, "d0007", true),
        (OTHER, "c0007", false),
        (DEFAULT, "d0007", false),
    ] {
        assert_eq!(fixture.value(keyspace, key).await.is_some(), exists, "{key} in {keyspace:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_keyspace_takes_no_file_while_it_is_being_adopted() {
    let fixture = Adoption::new("a/").await;
    fixture.run(APP, put("k", "v")).await.unwrap();
    fixture.pause_and_switch().await;
    for (keyspace, prefix) in [(APP, "c"), (DEFAULT, "a/c")] {
        assert_eq!(ingest(&fixture, keyspace, prefix).await, [(MANY, Got::Declined(Declined::Moving))]);
    }
    fixture.complete().await;
    assert_eq!(ingest(&fixture, DEFAULT, "a/c").await, [(MANY, Got::Ingested)]);
    assert!(fixture.value(APP, "c0007").await.is_some());
}

/// Makes `epoch` the only writer of a standby whose state has this `version`.
async fn take_over(fixture: &Adoption, epoch: u64, version: u64) {
    let claim = StandbyCommand { epoch, version, step: StandbyStep::Claim { promotes: false } };
    fixture.change_catalog(CatalogCommandKind::Standby(claim)).await;
    for group in [LEFT, RIGHT] {
        fixture.require_version(side(group)).await;
    }
    let enforced = StandbyCommand { epoch, version: version + 1, step: StandbyStep::Enforced };
    fixture.change_catalog(CatalogCommandKind::Standby(enforced)).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_the_current_follower_ingests_into_a_standby_whatever_map_its_node_has() {
    let fixture = Adoption::new("a/").await;
    let ordinary = fixture.routes();
    take_over(&fixture, 1, 0).await;
    let first = fixture.routes();
    take_over(&fixture, 2, 1).await;
    for (map, sender, expected) in [
        (&ordinary, Sender::Native, Got::Failed(Reason::FailedPrecondition)),
        (&first, Sender::Follower { epoch: 1 }, Got::Failed(Reason::FailedPrecondition)),
        (&first, Sender::Follower { epoch: 2 }, Got::Ingested),
    ] {
        let target = IngestTarget { sender, keyspace: DEFAULT, snapshot: fixture.now().await };
        let parts = ingest_into(&fixture.stale_node(map), target, rows(&[("c", MANY)])).await;
        assert_eq!(parts, [(MANY, expected)], "{sender:?}");
    }
}

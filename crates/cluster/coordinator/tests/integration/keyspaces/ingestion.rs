//! Ingestions into keyspaces.

use drover_types::KeyspaceId;
use drover_types::ingestion::Declined;

use super::adoption::*;
use crate::ingestion::{Got, MANY, ingest_through, rows};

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

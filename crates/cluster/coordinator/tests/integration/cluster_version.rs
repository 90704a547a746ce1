//! The published cluster version. The fixture's catalog is at the baseline, and nothing polls it.

use std::pin::pin;
use std::time::Instant;

use drover_catalog::Version;
use drover_catalog::features::BASELINE;
use drover_types::Reason;
use futures::FutureExt;

use crate::support::*;

const FUTURE: Version = Version::new(99, 0);

#[tokio::test(flavor = "multi_thread")]
async fn a_node_asks_the_leader_before_it_refuses_a_client() {
    let fixture = Fixture::new().await.with_catalog().await;
    let version = fixture.coordinator.cluster_version();
    let mut waiting = pin!(version.wait_for(BASELINE));
    assert!(!version.has(BASELINE));
    assert!(waiting.as_mut().now_or_never().is_none());

    version.require(BASELINE, "a put", "wait", soon()).await.unwrap();
    assert!(version.has(BASELINE));
    assert!(waiting.now_or_never().is_some());

    let error = version.require(FUTURE, "a put", "wait", soon()).await.unwrap_err();
    assert_eq!((error.reason, error.is_unknown()), (Reason::FailedPrecondition, false), "{error}");
    assert!(error.message.starts_with("a put needs cluster version 99.0"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_version_that_was_reached_needs_no_read_and_outlasts_an_older_answer() {
    let fixture = Fixture::new().await.with_catalog().await;
    let version = fixture.coordinator.cluster_version();
    version.publish(FUTURE);
    assert_eq!(version.check(FUTURE, Instant::now()).now_or_never(), Some(Ok(true)));
    assert_eq!(version.read(soon()).await, Ok(Some(BASELINE)));
    assert!(version.has(FUTURE));
}

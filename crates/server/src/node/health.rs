//! Keeps the gRPC health service in step with the node's readiness.

use std::time::Duration;

use tokio_util::sync::CancellationToken;
use tonic_health::ServingStatus;
use tonic_health::server::HealthReporter;

use crate::access::client_services;
use crate::status::{Readiness, ReadinessReport};

/// Interval between updates of the gRPC health service.
const HEALTH_INTERVAL: Duration = Duration::from_millis(250);
/// The interval while the node is ready. Each update visits every replica, and a check takes seconds to fail anyway.
const READY_INTERVAL: Duration = Duration::from_secs(1);

pub(crate) async fn set_health(health: &HealthReporter, ready: bool) {
    let status = if ready { ServingStatus::Serving } else { ServingStatus::NotServing };
    // The empty name is the whole node.
    for service in client_services().chain([""]) {
        health.set_service_status(service, status).await;
    }
}

/// Mirrors `/readyz/traffic` in the gRPC health service until shutdown begins.
pub(super) async fn report_health(health: HealthReporter, view: impl Readiness, leaving: CancellationToken) {
    let mut reported = None;
    loop {
        let ready = ReadinessReport::new(view.checks()).for_traffic().is_ready();
        if reported != Some(ready) {
            set_health(&health, ready).await;
            reported = Some(ready);
        }
        tokio::select! {
            () = leaving.cancelled() => return,
            () = tokio::time::sleep(if ready { READY_INTERVAL } else { HEALTH_INTERVAL }) => {}
        }
    }
}

//! Holds back clients and background work until the cluster version has reached the baseline.

use tokio::sync::watch;

use super::Check;

/// Opens once, when `node::upgrade` has seen [`drover_catalog::features::BASELINE`]. Until then, it holds the reason.
#[derive(Clone)]
pub struct VersionGate(watch::Sender<Option<String>>);

impl VersionGate {
    pub(crate) fn closed(why: &str) -> Self {
        Self(watch::Sender::new(Some(why.to_owned())))
    }

    /// Replaces the reason for which the gate is still closed.
    pub(crate) fn explain(&self, why: String) {
        self.0.send_replace(Some(why));
    }

    pub(crate) fn open(&self) {
        self.0.send_replace(None);
    }

    pub(crate) fn is_open(&self) -> bool {
        self.0.borrow().is_none()
    }

    /// Completes once the gate is open.
    pub(crate) async fn opened(&self) {
        self.0.subscribe().wait_for(Option::is_none).await.expect("this is the sender");
    }

    /// Starts `work` once the gate is open.
    pub(crate) async fn then<T>(self, work: impl Future<Output = T>) -> T {
        self.opened().await;
        work.await
    }

    /// The readiness check that fails while the gate is closed.
    pub(super) fn check(&self) -> Option<Check> {
        self.0.borrow().as_ref().map(|why| Check::new("version", false, why))
    }
}

//! Holds back clients and background work until the cluster version has reached the baseline.

use tokio::sync::watch;

use super::Check;

/// Opens once, when `node::upgrade` has seen [`drover_catalog::features::BASELINE`]. It starts closed.
#[derive(Clone, Default)]
pub struct VersionGate(watch::Sender<State>);

#[derive(Default, PartialEq, Eq)]
enum State {
    /// The node has not read a cluster version yet.
    #[default]
    Unknown,
    /// The version is too old. The text says what ends the wait.
    TooOld(String),
    Open,
}

impl VersionGate {
    /// Reports that the cluster version is too old, and logs each new reason.
    pub(crate) fn explain(&self, why: &str) {
        if self.finding().as_deref() != Some(why) {
            tracing::info!("{why}");
            self.0.send_replace(State::TooOld(why.to_owned()));
        }
    }

    /// The last reason, while the gate is closed.
    pub(super) fn finding(&self) -> Option<String> {
        match &*self.0.borrow() {
            State::TooOld(why) => Some(why.clone()),
            State::Unknown | State::Open => None,
        }
    }

    pub(crate) fn open(&self) {
        self.0.send_replace(State::Open);
    }

    pub(crate) fn is_open(&self) -> bool {
        *self.0.borrow() == State::Open
    }

    /// Completes once the gate is open.
    pub(crate) async fn opened(&self) {
        self.0.subscribe().wait_for(|state| *state == State::Open).await.expect("this is the sender");
    }

    /// Starts `work` once the gate is open.
    pub async fn then<T>(self, work: impl Future<Output = T>) -> T {
        self.opened().await;
        work.await
    }

    /// The readiness check that fails while the gate is closed.
    pub(super) fn check(&self) -> Option<Check> {
        let why = || self.finding().unwrap_or_else(|| "the cluster version is not known yet".to_owned());
        (!self.is_open()).then(|| Check::new("version", false, why()))
    }
}

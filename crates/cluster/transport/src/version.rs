//! Keeps entries and snapshots from a peer that is older than its cluster. It would acknowledge what it cannot read.

use std::sync::Arc;

use drover_catalog::Version;
use drover_guards::{self as guards, Guard};

/// Yields the oldest release that may receive a group's data.
#[derive(Clone)]
pub(crate) struct VersionFloor(pub Arc<dyn Fn() -> Version + Send + Sync>);

impl Default for VersionFloor {
    fn default() -> Self {
        Self(Arc::new(Version::default))
    }
}

impl VersionFloor {
    pub fn check(&self, peer: Version) -> Result<(), String> {
        let floor = (self.0)();
        if peer >= floor || !guards::on(Guard::PeerVersionChecked) {
            return Ok(());
        }
        Err(format!("the peer runs release {peer}, but the cluster may use {floor}; nothing was sent; upgrade it"))
    }
}

/// Reads the `MAJOR.MINOR.PATCH` of a handshake. Anything else is below every release.
pub(crate) fn of_handshake(text: &str) -> Version {
    let end = text.match_indices('.').nth(1).map_or(text.len(), |(at, _)| at);
    text[..end].parse().unwrap_or_default()
}

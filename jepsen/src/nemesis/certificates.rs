//! Rotates the CA and every certificate, as docs/operating/tls.md describes.

use std::time::Duration;

use anyhow::{Context, Result};
use serde_json::json;

use super::{Attempt, Nemesis, Undo};

/// Time for running nodes and clients to reload their files.
const RELOAD_TIME: Duration = Duration::from_secs(2);

impl Nemesis {
    /// The last step closes every older connection, with its requests in flight.
    pub(super) async fn rotate_certificates(&self) -> Result<Attempt> {
        let certs = self.cluster.certs.as_ref().context("the cluster has no certificates")?;
        certs.rotate_ca();
        tokio::time::sleep(RELOAD_TIME).await;
        certs.renew();
        tokio::time::sleep(RELOAD_TIME).await;
        certs.authority().retire()?;
        tokio::time::sleep(RELOAD_TIME).await;
        Ok(Attempt::installed(json!({}), Undo::Nothing))
    }
}

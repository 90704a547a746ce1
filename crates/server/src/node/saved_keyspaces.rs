//! Keeps the node's `keyspaces` file current.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use drover_coordinator::RouteCache;
use drover_datadir::{DataDir, keyspaces};
use drover_seams::blocking;
use drover_types::CatalogVersion;

const RETRY_INTERVAL: Duration = Duration::from_secs(10);

/// Saves the keyspaces whenever they change. Runs until it is dropped.
pub async fn persist(routes: Arc<RouteCache>, data: Arc<DataDir>) {
    let mut versions = routes.versions();
    let mut saved = CatalogVersion::default();
    while versions.wait_for(|_| routes.current().keyspaces().version() > saved).await.is_ok() {
        let data = Arc::clone(&data);
        let known = Arc::clone(routes.current().keyspaces());
        let written = blocking::aside(move || keyspaces::advance(data.root(), &known).map(|()| known.version())).await;
        match written.unwrap_or_else(|error| Err(io::Error::other(error))) {
            Ok(version) => saved = version,
            Err(error) => {
                tracing::warn!(%error, "cannot save the keyspaces");
                tokio::time::sleep(RETRY_INTERVAL).await;
            }
        }
    }
}

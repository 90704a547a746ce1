//! The operator of the adapter's queue.

use anyhow::{Result, ensure};
use drover_client::{Error, RouteId};

use super::{WAIT_TIMEOUT, Worker};
use crate::machine::now;
use crate::queue::{ELEMENTS, KEYSPACE, Queue};

impl Worker {
    /// Splits the head from the elements, so that moves can make commits two-phase. Then waits for the consumers.
    pub(super) async fn tend_queue(&mut self, queue: &Queue) -> Result<()> {
        let mut is_split = false;
        while self.should_continue() || !queue.is_drained() {
            self.pause(1_000).await;
            is_split = is_split || self.split_queue().await.unwrap_or(false);
            ensure!(
                now() < self.shared.scenario.healed() + WAIT_TIMEOUT,
                "the consumers sleep although the queue has elements"
            );
        }
        Ok(())
    }

    async fn split_queue(&self) -> Result<bool, Error> {
        let client = self.client.keyspace(KEYSPACE).await?;
        let map = client.routes().await?;
        let [route] = &map.routes[..] else { return Ok(map.routes.len() > 1) };
        client.split_route(map.version, RouteId(route.route_id), ELEMENTS, "sim").await.map(|_| true)
    }
}

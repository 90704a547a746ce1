//! Makes a first-in-first-out semaphore serve tenants in turn.

use tokio::sync::Semaphore;

use super::{CLIENT_WEIGHT, Tenant};

/// Limits each tenant to a few *places* in a semaphore's queue. Its other requests wait here, ahead of no other tenant.
pub(crate) struct Turns(Box<[Semaphore]>);

impl Turns {
    pub fn new(places: usize) -> Self {
        let weight = |slot| if slot == Tenant::Background.slot() { CLIENT_WEIGHT } else { 1 };
        Self((0..Tenant::SLOTS).map(|slot| Semaphore::new((places / weight(slot)).max(1))).collect())
    }

    /// Waits for a place, and then for `acquire`.
    pub async fn wait<F: Future>(&self, tenant: Tenant, acquire: F) -> F::Output {
        let _place = self.0[tenant.slot()].acquire().await.expect("the semaphore is never closed");
        acquire.await
    }
}

#[cfg(test)]
mod tests {
    use futures::StreamExt;
    use futures::stream::FuturesUnordered;

    use super::*;

    #[tokio::test]
    async fn a_request_waits_only_for_the_places_of_other_tenants() {
        let turns = &Turns::new(4);
        let permits = &Semaphore::new(0);
        let [a, b] = [1, 2].map(|id| Tenant::Keyspace(drover_types::KeyspaceId(id)));
        let request = |tenant| async move { turns.wait(tenant, permits.acquire()).await.map(|_| tenant).unwrap() };
        let mut all: FuturesUnordered<_> =
            [Tenant::Background, a, b].into_iter().flat_map(|of| [of; 8]).map(request).collect();
        assert!(futures::poll!(all.next()).is_pending());
        permits.add_permits(1);
        assert_eq!(all.collect::<Vec<_>>().await[..6], [Tenant::Background, a, a, a, a, b]);
    }
}

//! Self-clocked fair queueing: items leave in the order in which they would finish if all tenants were served at once.

use std::collections::BTreeMap;

use super::{CLIENT_WEIGHT, Tenant};

/// Gives each waiting keyspace an equal share of the cost, and keeps the order of each tenant's items.
pub(crate) struct FairQueue<T> {
    /// By virtual finish time.
    items: BTreeMap<(u64, Tenant), T>,
    /// The finish time of each waiting tenant's last item.
    last: BTreeMap<Tenant, u64>,
    /// The finish time of the item that left last. A new tenant starts here, so idleness earns no credit.
    now: u64,
}

impl<T> Default for FairQueue<T> {
    fn default() -> Self {
        Self { items: BTreeMap::new(), last: BTreeMap::new(), now: 0 }
    }
}

impl<T> FairQueue<T> {
    pub fn push(&mut self, tenant: Tenant, cost: usize, item: T) {
        let cost = if tenant == Tenant::Background { cost * CLIENT_WEIGHT } else { cost };
        let finish = self.last.entry(tenant).or_insert(self.now);
        *finish += cost.max(1) as u64;
        self.items.insert((*finish, tenant), item);
    }

    pub fn pop(&mut self) -> Option<T> {
        let ((finish, tenant), item) = self.items.pop_first()?;
        self.now = finish;
        if self.last[&tenant] == finish {
            self.last.remove(&tenant);
        }
        Some(item)
    }

    pub fn len(&self) -> usize {
        self.items.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keyspaces_get_equal_shares_and_background_work_a_smaller_one() {
        let mut queue = FairQueue::default();
        let [a, b] = [1, 2].map(|id| Tenant::Keyspace(drover_types::KeyspaceId(id)));
        for (tenant, cost, items) in [(Tenant::Background, 1, "12"), (a, 1, "abcdefghi"), (b, 3, "ABC")] {
            items.chars().for_each(|item| queue.push(tenant, cost, item));
        }
        assert_eq!(std::iter::from_fn(|| queue.pop()).collect::<String>(), "abcAd1efBgh2iC");
        assert!(queue.last.is_empty());
    }
}

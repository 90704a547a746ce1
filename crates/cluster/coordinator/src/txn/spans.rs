//! Finds the locks of a transaction that has too many keys to list.
//!
//! Its record lists spans instead: see [`RemoteLocks`].

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_fsm::RemoteLocks;
use drover_types::{Error, Interval, Mutation, TxnResolve};
use futures::stream::{self, StreamExt};

use super::inspect::{LOCKS_PER_READ, RESOLVE_CONCURRENCY};
use crate::coordinator::Coordinator;

/// Timeout for reading and resolving one page of locks.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// The list for `mutations`. It has a span for each route, so that a recovery sees which ranges were written.
pub(super) fn list(routes: &RouteMap, mutations: &[Mutation]) -> Vec<Bytes> {
    let mut spans = BTreeMap::new();
    for Mutation { key, .. } in mutations {
        let [first, last] = spans.entry(routes.route_of(key).id).or_insert([key, key]);
        *first = key.min(*first);
        *last = key.max(*last);
    }
    RemoteLocks::encode_spans(&mutations[0].key, spans.into_values())
}

impl Coordinator {
    /// Applies `resolve` to each lock of its attempt in `spans`, a page at a time. One span's failure stops no other.
    pub(super) async fn resolve_spans(
        &self,
        resolve: &TxnResolve,
        spans: Vec<Interval>,
        deadline: Instant,
    ) -> Result<(), Error> {
        let resolved = stream::iter(spans).map(|span| self.resolve_span(resolve, span, deadline));
        resolved.buffer_unordered(RESOLVE_CONCURRENCY).collect::<Vec<_>>().await.into_iter().collect()
    }

    #[expect(clippy::disallowed_methods, reason = "I/O driver: sets request deadlines")]
    async fn resolve_span(&self, resolve: &TxnResolve, span: Interval, deadline: Instant) -> Result<(), Error> {
        let mut from = Some(span.start().clone());
        while let Some(start) = from {
            let deadline = deadline.min(Instant::now() + PAGE_TIMEOUT);
            let (locks, next) = self.locks(start, LOCKS_PER_READ, deadline).await?;
            let keys: Vec<_> = locks.into_iter().filter(|lock| lock.txn == resolve.txn).map(|lock| lock.key).collect();
            if !keys.is_empty() {
                self.resolve_keys(TxnResolve { keys, ..resolve.clone() }, deadline).await?;
            }
            from = next.filter(|next| span.contains(next));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{End, TxnUpdate};

    use super::*;
    use crate::RouteCache;

    #[test]
    fn only_a_list_that_starts_with_the_primary_has_spans() {
        let mutations = ["k", "z", "a"].map(|key| Mutation { key: key.into(), update: TxnUpdate::Delete });
        let listed = list(&RouteCache::unknown().current(), &mutations);
        assert_eq!(listed, ["k", "a", "z"]);
        assert_eq!(
            RemoteLocks::decode(b"k", &listed),
            RemoteLocks::Spans(vec![Interval::new("a", End::Key("z\0".into())).unwrap()])
        );
        assert_eq!(RemoteLocks::decode(b"k", &listed[1..]), RemoteLocks::Keys(&listed[1..]));
    }
}

//! Finds the locks of a transaction that has too many keys to list.
//!
//! The record of a committed transaction lists the keys whose locks remain, and never the primary. From cluster version
//! 0.5, a list may start with the primary. The rest are then pairs, each the first and the last key of a *span*, and every
//! remaining lock is in a span.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_keys::Interval;
use drover_kv::{Error, Mutation, TxnResolve};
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
        (*first, *last) = (key.min(*first), key.max(*last));
    }
    [&mutations[0].key].into_iter().chain(spans.into_values().flatten()).cloned().collect()
}

/// The spans in a list, or `None` if it names each key.
pub(super) fn parse(primary: &Bytes, list: &[Bytes]) -> Option<Vec<Interval>> {
    let (_, bounds) = list.split_first().filter(|(first, _)| *first == primary)?;
    let span = |pair: &[Bytes]| Interval::point(pair[0].clone()).hull(&Interval::point(pair[pair.len() - 1].clone()));
    Some(bounds.chunks(2).map(span).collect())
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
    use drover_keys::End;
    use drover_kv::Update;

    use super::*;
    use crate::RouteCache;

    #[test]
    fn only_a_list_that_starts_with_the_primary_has_spans() {
        let mutations = ["k", "z", "a"].map(|key| Mutation { key: key.into(), update: Update::Delete });
        let listed = list(&RouteCache::unknown().current(), &mutations);
        assert_eq!(listed, ["k", "a", "z"]);
        assert_eq!(parse(&"k".into(), &listed), Some(vec![Interval::new("a", End::Key("z\0".into())).unwrap()]));
        assert_eq!(parse(&"k".into(), &listed[1..]), None);
    }
}

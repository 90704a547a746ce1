//! Lookups and scans.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_kit::adapter::{Row, Txn, remainder};
use drover_types::Interval;

use super::{Content, Node, Part, Place, Tree};
use crate::rows::{Span, Visitor, damaged, directed};
use crate::{Error, Result};

const PAGE_KEYS: usize = 4096;

/// Which elements of which tree a walk visits, and in which direction.
struct Traversal<'a> {
    meta_key: &'a [u8],
    span: &'a Span,
    reverse: bool,
}

impl Tree {
    /// Looks up many elements, with one batched read for each level of the tree. The first also caches `prefetch`.
    pub async fn get_many(
        &self,
        txn: &mut Txn,
        meta_key: &[u8],
        elements: &[Bytes],
        mut prefetch: Option<Bytes>,
    ) -> Result<Vec<Option<Bytes>>> {
        let top = self.top(meta_key);
        let mut values = vec![None; elements.len()];
        txn.hold(elements.len() * top.prefix.len())?;
        let possible = elements.iter().enumerate().filter(|(_, element)| self.extents.may_contain(element));
        let mut places: Vec<_> = possible.map(|(index, element)| (index, top.place(element))).collect();
        while !places.is_empty() {
            let keys: Vec<_> = places.iter().map(|(_, place)| place.key.clone()).chain(prefetch.take()).collect();
            let rows = txn.peek_many(&keys).await?;
            for ((index, Place { rest, .. }), row) in std::mem::take(&mut places).into_iter().zip(rows) {
                let (Some(rest), Some(row)) = (rest, &row) else {
                    values[index] = row.map(|row| row.value);
                    continue;
                };
                let Node { label, content } = self.decode(row.value.clone())?;
                match content {
                    Content::Leaf(value) if rest == label => values[index] = Some(value),
                    Content::Branch(id, _) if rest.starts_with(&label) => {
                        places.push((index, self.below(meta_key, &id).place(&rest.slice(label.len()..))));
                    }
                    _ => {}
                }
            }
        }
        Ok(values)
    }

    /// Visits up to `limit` elements, until `visit` breaks.
    pub async fn walk(
        &self,
        txn: &mut Txn,
        meta_key: &[u8],
        span: &Span,
        reverse: bool,
        mut limit: usize,
        visit: &mut Visitor<'_>,
    ) -> Result<()> {
        for Part { rows, live } in directed(self.top(meta_key).parts(txn, &self.extents, span).into_iter(), reverse) {
            let left = self.walk_rows(txn, rows, Traversal { meta_key, span, reverse }, limit, visit).await?;
            if left > 0 && live.is_some_and(|live| live != (limit - left) as u64) {
                return Err(damaged());
            }
            limit = left;
        }
        Ok(())
    }

    /// Walks top-level rows and their branches, depth first. Returns what is left of `limit`.
    async fn walk_rows(
        &self,
        txn: &mut Txn,
        rows: Interval,
        traversal: Traversal<'_>,
        mut limit: usize,
        visit: &mut Visitor<'_>,
    ) -> Result<usize> {
        let Traversal { meta_key, span, reverse } = traversal;
        let mut stack = vec![(rows, self.top(meta_key), 0)];
        let mut path = Vec::new();
        while let Some((rows, level, depth)) = stack.pop().filter(|_| limit > 0) {
            path.truncate(depth);
            let wanted = limit;
            let mut last_bytes = 0;
            let mut stopped_at = None;
            let step = |key: &Bytes, row: &Row| {
                let chunk = key.slice(level.prefix.len()..);
                // A row is longer than the width only if `limits.key_bytes` was lowered. Report an error, because a pop
                // could return that element but not delete it.
                let node = || if chunk.len() == level.width { self.decode(row.value.clone()) } else { Err(too_wide()) };
                let kept = match (chunk.len() >= level.width).then(node) {
                    None if path.is_empty() => visit(chunk, &row.value),
                    None => visit([&path[..], &chunk].concat().into(), &row.value),
                    Some(Ok(Node { label, content: Content::Leaf(value) })) => {
                        let element = [&path[..], &chunk, &label].concat();
                        if !span.contains(&element) {
                            return ControlFlow::Continue(0);
                        }
                        visit(element.into(), &value)
                    }
                    Some(node) => {
                        stopped_at = Some((key.clone(), node));
                        return ControlFlow::Break(());
                    }
                };
                limit = if kept.is_break() { 0 } else { limit - 1 };
                if limit > 0 {
                    return kept;
                }
                last_bytes = kept?;
                ControlFlow::Break(())
            };
            txn.walk(rows.clone(), reverse, wanted, step).await?;
            txn.hold(last_bytes)?;
            let Some((key, node)) = stopped_at else { continue };
            let Node { label, content: Content::Branch(id, extents) } = node? else { return Err(damaged()) };
            path.extend_from_slice(&key[level.prefix.len()..]);
            path.extend_from_slice(&label);
            stack.extend(remainder(&rows, &Interval::point(key), reverse).map(|rest| (rest, level, depth)));
            let below = self.below(meta_key, &id);
            let parts = span.after(&path).map(|span| below.parts(txn, &extents, &span)).unwrap_or_default();
            stack.extend(directed(parts.into_iter(), !reverse).map(|part| (part.rows, below.clone(), path.len())));
        }
        Ok(limit)
    }

    pub async fn count(&self, txn: &mut Txn, meta_key: &[u8], span: &Span) -> Result<u64> {
        let mut count = 0;
        for Part { rows, live } in self.top(meta_key).parts(txn, &self.extents, span) {
            count += match (live, self.width) {
                (Some(live), _) => live,
                (None, None) => txn.count(rows).await?,
                (None, Some(_)) => {
                    let pass = &mut |_: Bytes, _: &Bytes| ControlFlow::Continue(0);
                    let traversal = Traversal { meta_key, span, reverse: false };
                    (usize::MAX - self.walk_rows(txn, rows, traversal, usize::MAX, pass).await?) as u64
                }
            };
        }
        Ok(count)
    }

    /// The element at `index`, found from the nearer end without reading values. No element may be long.
    pub async fn nth(&self, txn: &mut Txn, meta_key: &[u8], index: u64) -> Result<Bytes> {
        let from_back = self.extents.len() - 1 - index;
        self.nth_in(txn, meta_key, &Span::all(), from_back < index, from_back.min(index)).await?.ok_or_else(damaged)
    }

    /// The element at `index` in a scan of `span`, found without reading values. No element may be long.
    pub async fn nth_in(
        &self,
        txn: &mut Txn,
        meta_key: &[u8],
        span: &Span,
        reverse: bool,
        index: u64,
    ) -> Result<Option<Bytes>> {
        let top = self.top(meta_key);
        let mut skip = index as usize;
        for part in directed(top.parts(txn, &self.extents, span).into_iter(), reverse) {
            let mut rest = Some(part.rows);
            let before = skip;
            while let Some(rows) = rest {
                let (keys, next) = txn.key_page(rows, reverse, PAGE_KEYS.min(skip + 1)).await?;
                if let Some(key) = keys.get(skip) {
                    return Ok(Some(key.slice(top.prefix.len()..)));
                }
                rest = next;
                skip -= keys.len();
            }
            if part.live.is_some_and(|live| live != (before - skip) as u64) {
                return Err(damaged());
            }
        }
        Ok(None)
    }

    /// Whether a scan of the whole top level, including its tombstones, finishes within this many requests.
    pub async fn is_scanned_in(&self, txn: &mut Txn, meta_key: &[u8], requests: usize) -> Result<bool> {
        let parts = self.top(meta_key).parts(txn, &self.extents, &Span::all());
        let mut unread: Vec<_> = parts.into_iter().map(|part| part.rows).collect();
        for _ in 0..requests {
            let Some(rows) = unread.pop() else { break };
            unread.extend(txn.key_page(rows, false, PAGE_KEYS).await?.1);
        }
        Ok(unread.is_empty())
    }
}

fn too_wide() -> Error {
    Error::fatal(
        "this key has an element from before limits.key_bytes was lowered, which cannot be read; nothing was changed; \
         delete the key, or restore a backup with the earlier limit",
    )
}

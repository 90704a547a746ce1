//! Reads a key of any type and size in chunks, for reverts. Chunks omit the random generation and family, so two keys
//! can be compared chunk by chunk.

use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::Interval;

use super::{ELEMENT_BYTES, Map};
use crate::rows::meta::TypeState;
use crate::rows::name::Location;
use crate::rows::nested::FAMILY;
use crate::rows::{KeyMeta, Kind, Pairs, Span, keys, successor};
use crate::{Db, Result};

const CHUNK_ELEMENTS: usize = 1024;
/// A little less than one page of a scan.
const CHUNK_BYTES: usize = 960 << 10;

/// Where a chunk starts. The default is the start of the key. A map comes before those that are nested in it.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub(crate) struct Position {
    /// The numbers that lead to a nested map.
    #[prost(fixed64, repeated, tag = "1")]
    pub path: Vec<u64>,
    #[prost(bytes = "bytes", tag = "2")]
    pub element: Bytes,
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Chunk {
    pub start: Position,
    pub next: Option<Position>,
    /// The key's expiry, in Unix milliseconds.
    pub expire_at: Option<u64>,
    pub(super) content: Content,
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Content {
    String(KeyMeta),
    /// Elements of one map. `kinds` lists the key and the maps on the path.
    Elements {
        kinds: Vec<Kind>,
        type_state: TypeState,
        len: u64,
        pairs: Pairs,
    },
}

impl Db<'_> {
    /// Returns `None` if the key or the map at `start` does not exist.
    pub async fn chunk(&mut self, name: &[u8], start: Position) -> Result<Option<Chunk>> {
        let location = self.locate(name).await?;
        let Some(meta) = self.txn.peek(&location.key).await?.map(keys::decode).transpose()? else { return Ok(None) };
        let expire_at = meta.expire_at;
        if meta.kind() == Kind::String && !meta.is_large() {
            return Ok(Some(Chunk { start, next: None, expire_at, content: Content::String(meta) }));
        }
        let mut map = Map::peek(self, name, meta.kind()).await?;
        let mut parents = Vec::new();
        for number in &start.path {
            let Some(nested) = Map::at(self, map.child(*number)).await? else { return Ok(None) };
            parents.push(std::mem::replace(&mut map, nested));
        }
        let (pairs, rest) = map.first_chunk(self, start.element.clone(), CHUNK_ELEMENTS).await?;
        let mut type_state = map.type_state;
        let len = map.len();
        type_state[FAMILY] = 0;
        parents.push(map);
        let next = match rest {
            Some(element) => Some(Position { path: start.path.clone(), element }),
            None => self.next_map(&parents, &start.path).await?,
        };
        let kinds = parents.iter().map(|map| map.kind).collect();
        Ok(Some(Chunk { start, next, expire_at, content: Content::Elements { kinds, type_state, len, pairs } }))
    }

    /// The first child of the last of `maps`, or else the next child of its nearest ancestor that has one.
    async fn next_map(&mut self, maps: &[Map], path: &[u64]) -> Result<Option<Position>> {
        for (depth, map) in maps.iter().enumerate().rev() {
            if let Some(number) = map.child_after(self, path.get(depth).copied()).await? {
                return Ok(Some(Position { path: [&path[..depth], &[number]].concat(), element: Bytes::new() }));
            }
        }
        Ok(None)
    }

    /// The metadata rows of a key and of its consumer groups. Every write to the key changes at least one of them.
    pub async fn guarding_rows(&mut self, name: &[u8]) -> Result<Vec<Bytes>> {
        let location = self.locate(name).await?;
        let mut rows: Vec<_> = crate::rows::meta_keys(name).collect();
        let row = self.txn.peek(&location.key).await?;
        if let Ok(stream) = Map::new(location, Kind::Stream, row) {
            let mut last = None;
            while let Some(number) = stream.child_after(self, last).await? {
                rows.push(stream.child(number).key);
                last = Some(number);
            }
        }
        Ok(rows)
    }
}

impl Map {
    /// Up to `limit` elements from `start` on, and where the others start if there may be any.
    pub async fn first_chunk(&self, db: &mut Db<'_>, start: Bytes, limit: usize) -> Result<(Pairs, Option<Bytes>)> {
        let mut pairs = Vec::new();
        let mut bytes = 0;
        let mut rest = None;
        let mut visit = |element: Bytes, value: &Bytes| {
            bytes += ELEMENT_BYTES + element.len() + value.len();
            rest = (bytes >= CHUNK_BYTES || pairs.len() + 1 == limit).then(|| successor(&element));
            pairs.push((element, value.clone()));
            if rest.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(0) }
        };
        self.walk(db, &Span { start, end: None }, false, limit, &mut visit).await?;
        db.txn.hold(bytes)?;
        let is_whole = pairs.len() as u64 == self.len();
        Ok((pairs, rest.filter(|_| !is_whole)))
    }

    async fn at(db: &mut Db<'_>, location: Location) -> Result<Option<Self>> {
        let Some(row) = db.txn.peek(&location.key).await? else { return Ok(None) };
        Self::new(location, keys::decode(row.clone())?.kind(), Some(row)).map(Some)
    }

    fn child(&self, number: u64) -> Location {
        self.location.nested(self.type_state[FAMILY], number)
    }

    /// The number of the next nested map. Passes over the rows that deleted maps have left.
    async fn child_after(&self, db: &mut Db<'_>, last: Option<u64>) -> Result<Option<u64>> {
        let mut next = last.map_or(Some(0), |last| last.checked_add(1)).filter(|_| self.type_state[FAMILY] != 0);
        while let Some(number) = next {
            let first = self.child(number).key;
            let rest = Interval::point(first.clone()).hull(&Interval::point(self.child(u64::MAX).key));
            let Some(row) = db.txn.keys(rest, 1).await?.pop() else { break };
            let found = row.get(..first.len()).and_then(<[u8]>::last_chunk).ok_or_else(crate::rows::damaged)?;
            let found = u64::from_be_bytes(*found);
            if row.len() == first.len() {
                return Ok(Some(found));
            }
            next = found.checked_add(1);
        }
        Ok(None)
    }
}

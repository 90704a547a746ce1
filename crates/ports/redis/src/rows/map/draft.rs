//! Replaces a key atomically, with content that may take many transactions to write.
//!
//! Until the last [`Chunk`], the new metadata row is a *draft*. Clients do not see it, and the sweeper keeps the
//! generation and the family that it names. An abandoned draft expires, and the sweeper then deletes its rows.
//!
//! ```text
//! key      the metadata row's key | "\0draft"
//! value    40 | length | source (32) | the position of the next chunk, in protobuf | the metadata row
//! ```

use bytes::Bytes;
use drover_kit::adapter::Row;
use drover_types::{Reason, Timestamp};
use prost::Message;

use super::chunk::Content;
use super::{Chunk, Map, Position};
use crate::rows::nested::FAMILY;
use crate::rows::{KeyMeta, damaged, name};
use crate::{Db, Result};

const LIFETIME_MS: u64 = 600_000;
/// Another revert's draft may be replaced once it has been idle for this long.
const IDLE_MS: u64 = 10_000;

/// A digest of the keyspace, timestamp and name from which a draft is being copied.
type Source = [u8; 32];

/// The key of a draft. Its suffix is shorter than a generation, so the sweeper does not take it for an element.
pub(in crate::rows) fn draft_key(meta_key: &[u8]) -> Bytes {
    [meta_key, b"\0draft"].concat().into()
}

impl Db<'_> {
    /// The position of the next chunk to write to the key's draft, or the start if there is no draft.
    pub async fn drafted(&mut self, name: &[u8], source: &Source) -> Result<Position> {
        let key = draft_key(&self.locate(name).await?.key);
        Ok(self.draft(&key, source).await?.map(|(position, _)| position).unwrap_or_default())
    }

    async fn draft(&mut self, key: &Bytes, source: &Source) -> Result<Option<(Position, Row)>> {
        let Some(row) = self.txn.get(key).await? else { return Ok(None) };
        let progress = name::split(row.value.clone())?.0.ok_or_else(damaged)?;
        match progress.strip_prefix(source) {
            Some(position) => Ok(Some((Position::decode(position).map_err(|_| damaged())?, row))),
            None if row.expire_at < Some(self.after(LIFETIME_MS - IDLE_MS)) => Ok(None),
            None => {
                let message = "another revert is writing this key; the key was not changed; try again when that ends";
                Err(drover_types::Error::definite(Reason::Unavailable, message).into())
            }
        }
    }

    /// Writes a chunk if it is the next one. Returns the position that is next then, or `None` once the key is replaced.
    pub async fn write_chunk(&mut self, name: &Bytes, source: &Source, chunk: &Chunk) -> Result<Option<Position>> {
        let (kinds, type_state, pairs) = match &chunk.content {
            Content::String(meta) => return self.replace_key(name, Some(meta)).await.and(Ok(None)),
            Content::Elements { kinds, type_state, pairs, .. } => (kinds, type_state, pairs),
        };
        let location = self.locate(name).await?;
        let key = draft_key(&location.key);
        let is_whole = chunk.next.is_none() && chunk.start == Position::default();
        let (position, row) = if is_whole { None } else { self.draft(&key, source).await? }.unzip();
        let position = position.unwrap_or_default();
        if position != chunk.start {
            return Ok(Some(position));
        }

        let mut map = Map::new(location, kinds[0], row)?;
        let mut parents = Vec::new();
        for (number, kind) in chunk.start.path.iter().zip(&kinds[1..]) {
            let nested = map.nested(self, *number, *kind).await?;
            parents.push(std::mem::replace(&mut map, nested));
        }
        map.type_state[..FAMILY].copy_from_slice(&type_state[..FAMILY]);
        map.touch();
        for (element, value) in pairs {
            map.insert(self, element.clone(), value.clone()).await?;
        }
        while let Some(parent) = parents.pop() {
            std::mem::replace(&mut map, parent).save(self).await?;
        }

        let meta = KeyMeta::of_collection(map.kind, &map.type_state, &map.elements, chunk.expire_at);
        if let Some(next) = &chunk.next {
            let progress = [&source[..], &next.encode_to_vec()].concat();
            self.txn.put(key, name::join(&progress, &meta), Some(self.after(LIFETIME_MS)))?;
        } else {
            self.replace_key(name, Some(&meta)).await?;
            if !is_whole {
                self.txn.delete(key)?;
            }
        }
        Ok(chunk.next.clone())
    }

    /// Overwrites or deletes a key, even a damaged one, and leaves its elements to the sweeper.
    pub async fn replace_key(&mut self, name: &Bytes, meta: Option<&KeyMeta>) -> Result<()> {
        // Locate the key before deleting it. A long name from before 0.5 would afterwards resolve to its short form,
        // while the new elements are under the plain one.
        let location = self.locate(name).await?;
        if let Some(summary) = self.summaries(std::slice::from_ref(name), true).await?.pop().flatten() {
            self.unlink(name, &summary).await?;
        }
        meta.map_or(Ok(()), |meta| self.store_at(&location, meta))
    }

    fn after(&self, ms: u64) -> Timestamp {
        Timestamp::new(self.txn.now().physical().saturating_add_ms(ms), 0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::rows::{nested, plain_key, sweep, with_prefix};
    use crate::testing::{empty_db, run};

    #[tokio::test]
    async fn a_draft_is_hidden_and_spared_until_its_last_chunk_even_if_chunks_repeat() {
        let db = &mut empty_db();
        let name = &Bytes::from("to");
        let key = &draft_key(&plain_key(b"to"));
        for id in 1..=6 {
            run(db, &format!("XADD from {id} field {}", "v".repeat(200_000))).await;
        }
        for group in ["read", "idle", "gone"] {
            assert_eq!(run(db, &format!("XGROUP CREATE from {group} 0")).await, "OK");
        }
        run(db, "XREADGROUP GROUP read worker COUNT 2 STREAMS from >").await;
        run(db, "XREADGROUP GROUP gone worker COUNT 2 STREAMS from >").await;
        run(db, "XGROUP DESTROY from gone").await;

        let mut chunk = db.chunk(b"from", Position::default()).await.unwrap().unwrap();
        while let Some(next) = db.write_chunk(name, &[7; 32], &chunk).await.unwrap() {
            assert_eq!(db.write_chunk(name, &[7; 32], &chunk).await, Ok(Some(next.clone())));
            assert!(db.write_chunk(name, &[8; 32], &chunk).await.is_err());
            assert_eq!(run(db, "KEYS *").await, "[from]");
            let draft = db.txn.get(key).await.unwrap().unwrap().value;
            if next.path == [0] {
                assert_eq!(key, "to\0\x01\0draft");
                assert!(draft.starts_with(&[&b"\x40\x2a"[..], &[7; 32], b"\x0a\x08", &[0; 8], b"\x15"].concat()));
            }
            let rows = db.txn.keys(with_prefix(b"to"), 99).await.unwrap();
            for (_, prefix) in rows.iter().filter_map(nested::owner).filter(|(meta, _)| *meta == plain_key(name)) {
                assert!(sweep::is_live(&prefix, draft.clone()));
            }
            chunk = db.chunk(b"from", next).await.unwrap().unwrap();
        }
        assert!(run(db, "XINFO STREAM to FULL").await == run(db, "XINFO STREAM from FULL").await);
        assert_eq!(run(db, "XACK to read 1 2 3").await, "2");
        assert_eq!(db.txn.get(key).await, Ok(None));
    }
}

//! A part: an [`Index`] in an envelope, then its blocks. A reader can fetch and check each block alone.
//!
//! The index of an encrypted part names no key: its cursors have empty keys, and the bounds of its blocks are encrypted.

use std::ops::Range;

use bytes::Bytes;
use drover_client::Interval;
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::block::{Block, Cursor, Row, between};
use super::encryption::{Encrypted, Identities, Recipients, undecryptable};
use super::id::Id;
use super::manifest::PartEntry;
use super::{check, checksum, envelope, is_default, text};

pub const KIND: &str = "drover-part";

/// Where a part belongs.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Position {
    pub backup: Id,
    pub span: u32,
    pub number: u32,
    /// Where the previous part ended.
    pub after: Option<Cursor>,
}

impl Position {
    pub fn path(&self) -> Path {
        path(&self.backup, self.span, self.number)
    }
}

pub fn path(backup: &Id, span: u32, number: u32) -> Path {
    format!("data/{backup}/{span}-{number}").into()
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Index {
    pub position: Position,
    /// Where the next part continues; `None` in the last part of a span.
    pub end: Option<Cursor>,
    pub blocks: Vec<Block>,
    /// The bounds of each encrypted block.
    #[serde(default, skip_serializing_if = "is_default")]
    bounds: Option<Encrypted>,
}

#[derive(Serialize, Deserialize)]
struct Bounds(#[serde(with = "text")] Interval);

impl Index {
    fn encrypt(&mut self, recipients: &Recipients) {
        let bounds = self.blocks.iter_mut().map(|block| Bounds(std::mem::replace(&mut block.keys, Interval::all())));
        self.bounds = Some(Encrypted::new(&bounds.collect::<Vec<_>>(), recipients));
        if let Some(end) = &mut self.end {
            end.key = Bytes::new();
        }
    }

    /// Gives encrypted blocks their bounds.
    pub fn decrypt(mut self, identities: &Identities) -> Result<Self, String> {
        if let Some(bounds) = self.bounds.take() {
            let bounds: Vec<Bounds> = bounds.open(identities)?;
            if bounds.len() != self.blocks.len() {
                return Err(undecryptable("its bounds disagree with its blocks"));
            }
            self.blocks.iter_mut().zip(bounds).for_each(|(block, Bounds(keys))| block.keys = keys);
        }
        Ok(self)
    }

    /// Decodes the index at the start of a part, and returns it with the part's entry in the manifest.
    pub fn decode(bytes: &[u8]) -> Result<(Self, PartEntry), String> {
        let (index, index_bytes) = envelope::open::<Self>(KIND, bytes)?;
        let entry = index.entry(&bytes[..index_bytes]);
        Ok((index, entry))
    }

    pub fn next(&self) -> Option<Position> {
        let after = Some(self.end.clone()?);
        Some(Position { number: self.position.number + 1, after, ..self.position.clone() })
    }

    /// Each block with its place in the file.
    pub fn extents(&self, index_bytes: u32) -> impl Iterator<Item = (&Block, Range<u64>)> {
        self.blocks.iter().scan(u64::from(index_bytes), |offset, block| {
            let start = *offset;
            *offset += u64::from(block.bytes);
            Some((block, start..*offset))
        })
    }

    /// The bounds of its rows, if it has any.
    pub fn keys(&self) -> Option<Interval> {
        self.blocks.iter().map(|block| block.keys.clone()).reduce(|all, keys| all.hull(&keys))
    }

    fn entry(&self, encoded: &[u8]) -> PartEntry {
        let sum = |field: fn(&Block) -> u32| self.blocks.iter().map(field).map(u64::from).sum::<u64>();
        PartEntry {
            span: self.position.span,
            number: self.position.number,
            // No row has the empty key.
            keys: self.keys().unwrap_or_else(|| between(b"", b"")),
            rows: sum(|block| block.rows),
            bytes: encoded.len() as u64 + sum(|block| block.bytes),
            index_bytes: encoded.len() as u32,
            index_checksum: checksum(encoded),
        }
    }
}

/// A whole part.
#[derive(Debug)]
pub struct Part {
    pub index: Index,
    pub entry: PartEntry,
    /// The file, in pieces.
    pub chunks: Vec<Bytes>,
}

impl Part {
    /// Checks every row of a file. Without identities, checks only the checksums of an encrypted one.
    pub fn decode(file: Bytes, identities: &Identities) -> Result<Self, String> {
        let (index, entry) = Index::decode(&file)?;
        entry.check_size(file.len() as u64)?;
        let index = if identities.is_empty() { index } else { index.decrypt(identities)? };
        for (block, extent) in index.extents(entry.index_bytes) {
            let stored = &file[extent.start as usize..extent.end as usize];
            match block.encrypted && identities.is_empty() {
                true => check(stored, block.checksum)?,
                false => drop(block.decode(stored, identities)?),
            }
        }
        Ok(Self { index, entry, chunks: vec![file] })
    }
}

/// The uncompressed sizes at which a block and a part end.
#[derive(Debug, Clone, Copy)]
pub struct Sizes {
    pub block_bytes: usize,
    pub part_bytes: usize,
}

/// Cuts the rows of a span into parts. The cuts depend only on the rows, not on the pages that brought them.
#[derive(Debug)]
pub struct PartWriter {
    sizes: Sizes,
    recipients: Recipients,
    position: Position,
    blocks: Vec<(Block, Bytes)>,
    last: Option<Cursor>,
    open: OpenBlock,
    /// [`Block::longest`] of the open block. It is recorded only if this starts as `Some`.
    pub longest: Option<(u32, u32)>,
}

/// The first key, row count and encoded rows of the block that is being filled.
#[derive(Debug, Default)]
struct OpenBlock {
    first: Vec<u8>,
    rows: u32,
    raw: Vec<u8>,
}

impl PartWriter {
    pub fn new(position: Position, sizes: Sizes, recipients: Recipients) -> Self {
        let last = position.after.clone();
        Self { sizes, recipients, position, blocks: Vec::new(), last, open: OpenBlock::default(), longest: None }
    }

    /// Adds a row, and returns the part if that filled it.
    pub fn push(&mut self, row: Row) -> Option<Part> {
        assert!(self.last.as_ref().is_none_or(|last| last.is_before(&row)), "the cluster returns rows in order");
        if self.open.rows == 0 {
            self.open.first = row.key.to_vec();
        }
        self.last = Some(Cursor { key: row.key.clone(), commit_ts: row.commit_ts });
        self.open.rows += 1;
        if let Some((key, value)) = &mut self.longest {
            *key = (*key).max(row.key.len() as u32);
            *value = (*value).max((row.size() - row.key.len()) as u32);
        }
        row.encode(&mut self.open.raw);
        if self.open.raw.len() < self.sizes.block_bytes {
            return None;
        }
        self.end_block();
        let raw_bytes: usize = self.blocks.iter().map(|(block, _)| block.raw_bytes as usize).sum();
        (raw_bytes >= self.sizes.part_bytes).then(|| self.end_part(self.last.clone()))
    }

    /// Returns the last part, which may have no rows.
    pub fn finish(mut self) -> Part {
        self.end_block();
        self.end_part(None)
    }

    fn end_block(&mut self) {
        if let Some(last) = self.last.as_mut().filter(|_| self.open.rows > 0) {
            // Frees the page that the key came from.
            last.key = last.key.to_vec().into();
            let OpenBlock { first, rows, raw } = std::mem::take(&mut self.open);
            let (block, stored) = Block::compress(between(&first, &last.key), rows, &raw, &self.recipients);
            self.blocks.push((Block { longest: self.longest.as_mut().map(std::mem::take), ..block }, stored));
        }
    }

    fn end_part(&mut self, end: Option<Cursor>) -> Part {
        let (blocks, mut chunks): (Vec<_>, Vec<_>) = self.blocks.drain(..).unzip();
        let mut index = Index { position: self.position.clone(), end, blocks, bounds: None };
        if !self.recipients.is_empty() {
            index.encrypt(&self.recipients);
        }
        if let Some(next) = index.next() {
            self.position = next;
        }
        chunks.insert(0, envelope::seal(KIND, &index).into());
        Part { entry: index.entry(&chunks[0]), index, chunks }
    }
}

//! Feeds the blocks of a chain to the merge, in order of their first keys, and reads ahead.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use drover_client::{End, Interval, Timestamp};
use object_store::path::Path;
use tokio_util::task::AbortOnDropHandle;

use super::budget::Budget;
use crate::chain::PartFile;
use crate::format::block::Block;
use crate::format::part::{self, Index};
use crate::format::{check, envelope};
use crate::plan::merge::Merge;
use crate::{Damage, Repository, Result, Row, Runner};

/// How many indexes, and how many blocks, a lane reads ahead. It gets only its share of the indexes.
const AHEAD: usize = 8;
/// A lane requests no further block while its share of this many uncompressed bytes is ahead.
const AHEAD_BYTES: usize = 16 << 20;

type Task<T> = AbortOnDropHandle<Result<T>>;

/// The newest version of each key of a chain at a point in time, in key order.
pub struct Rows<'a> {
    runner: &'a Runner,
    budget: &'a Budget,
    range: &'a Interval,
    at: Timestamp,
    /// In order of their first keys.
    parts: Vec<PartFile>,
    pass: Option<Pass>,
}

/// One pass of the merge. A part goes through the fields in order: its index is read, then its blocks, then merged.
struct Pass {
    /// The first part whose index has not been requested.
    next_part: usize,
    indexes: VecDeque<(usize, Task<Index>)>,
    /// By first key, part and offset.
    blocks: BTreeMap<(Bytes, usize, u64), Block>,
    reads: VecDeque<(Block, Task<Vec<Row>>)>,
    merge: Merge,
}

impl<'a> Rows<'a> {
    pub fn new(
        runner: &'a Runner,
        budget: &'a Budget,
        range: &'a Interval,
        at: Timestamp,
        mut parts: Vec<PartFile>,
    ) -> Self {
        parts.sort_by(|one, other| one.entry.keys.start().cmp(other.entry.keys.start()));
        let merge = Merge::new(range.clone(), at, budget.share(runner.merge_bytes));
        Self { runner, budget, range, at, parts, pass: Some(Pass::new(merge)) }
    }

    /// Returns some more rows, possibly none, or `None` at the end.
    pub async fn next(&mut self) -> Result<Option<Vec<Row>>> {
        let Some(pass) = &mut self.pass else { return Ok(None) };
        pass.read_ahead(&self.runner.repository, &self.parts, self.budget).await?;
        let window = pass.merge.window().clone();
        let Some((block, read)) = pass.reads.pop_front().filter(|(block, _)| block.keys.overlaps(&window)) else {
            let rows = pass.merge.take_below(&End::Unbounded);
            let rest = window.end().as_key().and_then(|key| Interval::new(key.clone(), self.range.end().clone()).ok());
            self.pass =
                rest.map(|rest| Pass::new(Merge::new(rest, self.at, self.budget.share(self.runner.merge_bytes))));
            return Ok(Some(rows));
        };
        let rows = pass.merge.take_below(&End::Key(block.keys.start().clone()));
        read.await??.into_iter().for_each(|row| pass.merge.add(row));
        if window.contains(block.keys.start()) {
            self.runner.progress.update(|status| status.done += u64::from(block.bytes));
        }
        Ok(Some(rows))
    }
}

impl Pass {
    fn new(merge: Merge) -> Self {
        Self { next_part: 0, indexes: VecDeque::new(), blocks: BTreeMap::new(), reads: VecDeque::new(), merge }
    }

    async fn read_ahead(&mut self, repository: &Repository, parts: &[PartFile], budget: &Budget) -> Result<()> {
        let raw_bytes = |(block, _): &(Block, _)| block.raw_bytes as usize;
        while self.reads.len() < AHEAD && self.reads.iter().map(raw_bytes).sum::<usize>() < budget.share(AHEAD_BYTES) {
            self.open_parts(repository, parts, budget.share(AHEAD)).await?;
            let Some(((_, part, offset), block)) = self.blocks.pop_first() else { break };
            let extent = offset..offset + u64::from(block.bytes);
            let read = read_block(repository.clone(), parts[part].path.clone(), extent, block.clone());
            self.reads.push_back((block, Task::new(tokio::spawn(read))));
        }
        Ok(())
    }

    /// Reads indexes until no unopened part can have a block below the first known one.
    async fn open_parts(&mut self, repository: &Repository, parts: &[PartFile], ahead: usize) -> Result<()> {
        let window = self.merge.window();
        loop {
            while let Some(part) = parts.get(self.next_part).filter(|_| self.indexes.len() < ahead) {
                if part.entry.keys.overlaps(window) {
                    let read = read_index(repository.clone(), part.clone());
                    self.indexes.push_back((self.next_part, Task::new(tokio::spawn(read))));
                }
                self.next_part += 1;
            }
            let lowest = self.blocks.keys().next().map(|(key, ..)| key);
            let is_due = |part: usize| lowest.is_none_or(|lowest| parts[part].entry.keys.start() <= lowest);
            let Some((part, index)) = self.indexes.pop_front_if(|(part, _)| is_due(*part)) else { return Ok(()) };
            for (block, extent) in index.await??.extents(parts[part].entry.index_bytes) {
                if block.keys.overlaps(window) {
                    self.blocks.insert((block.keys.start().clone(), part, extent.start), block.clone());
                }
            }
        }
    }
}

pub async fn read_index(repository: Repository, PartFile { path, entry }: PartFile) -> Result<Index> {
    let bytes = repository.get(&path, Some(0..entry.index_bytes.into())).await?;
    let opened = check(&bytes, entry.index_checksum).and_then(|()| envelope::open::<Index>(part::KIND, &bytes));
    let index = opened.and_then(|(index, _)| index.decrypt(&repository.identities));
    Ok(index.map_err(|reason| Damage::new(&path, reason))?)
}

async fn read_block(repository: Repository, path: Path, extent: Range<u64>, block: Block) -> Result<Vec<Row>> {
    let bytes = repository.get(&path, Some(extent)).await?;
    let rows = tokio::task::spawn_blocking(move || block.decode(&bytes, &repository.identities)).await?;
    Ok(rows.map_err(|reason| Damage::new(&path, reason))?)
}

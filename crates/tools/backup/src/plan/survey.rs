//! What the indexes of a chain tell a restore in advance: where the bytes lie, and how much memory a merge needs.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::merge::ROW_OVERHEAD_BYTES;
use super::pieces::Piece;
use crate::format::part::Index;
use crate::{Id, RestoreJob};

/// A survey keeps about this many samples, or one for each part if that is more.
const SAMPLES: usize = 8_192;
/// Outside its merge, a lane holds a block that is read ahead, the merged rows, an open batch and one in flight.
const COPIES: usize = 4;

/// The uncompressed bytes from a key, at which a route may start, up to the next sample.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Sample {
    pub key: Bytes,
    pub bytes: u64,
}

/// Upper bounds on the rows of a piece.
#[derive(Debug, Clone, Copy, Default)]
pub struct Extent {
    pub key_bytes: u64,
    pub value_bytes: u64,
    pub rows: u64,
    pub bytes: u64,
}

/// The survey of one piece.
#[derive(Debug, Default)]
pub struct Survey {
    backups: BTreeMap<Id, Link>,
    largest_block_bytes: usize,
    pub extent: Extent,
}

#[derive(Debug, Default)]
struct Link {
    samples: Vec<Sample>,
    /// The most that one of its blocks takes in a merge.
    merge_bytes: usize,
}

impl Survey {
    /// Adds the index of one of the restore's `parts`.
    pub fn add(&mut self, job: &RestoreJob, piece: &Piece, index: &Index, parts: usize) {
        let link = self.backups.entry(index.position.backup.clone()).or_default();
        let mut blocks: Vec<_> = index.blocks.iter().filter(|block| block.keys.overlaps(&piece.stored)).collect();
        for block in &blocks {
            let bytes = block.raw_bytes as usize;
            link.merge_bytes = link.merge_bytes.max(bytes + block.rows as usize * ROW_OVERHEAD_BYTES);
            self.largest_block_bytes = self.largest_block_bytes.max(bytes);
            let (key, value) = block.longest.unwrap_or((block.raw_bytes, block.raw_bytes));
            let extent = &mut self.extent;
            extent.key_bytes = extent.key_bytes.max(key.into());
            extent.value_bytes = extent.value_bytes.max(value.into());
            extent.rows += u64::from(block.rows);
            extent.bytes += bytes as u64;
        }
        blocks.retain(|block| piece.stored.contains(block.keys.start()));
        for run in blocks.chunks((blocks.len() * parts).div_ceil(SAMPLES).max(1)) {
            let Some(key) = piece.mapping.user_key(run[0].keys.start()) else { continue };
            let mut key = job.target_key(key);
            if let Some(length) = piece.served.as_ref().and_then(|served| served.rules.unsplit_prefix_bytes(&key)) {
                key.truncate(length);
            }
            link.samples.push(Sample { key, bytes: run.iter().map(|block| u64::from(block.raw_bytes)).sum() });
        }
    }

    /// The memory with which a lane reads each block only once.
    pub fn lane_bytes(&self) -> usize {
        self.backups.values().map(|link| link.merge_bytes).sum::<usize>() + COPIES * self.largest_block_bytes
    }

    /// In the target's keys, ascending. Where backups overlap, they may hold the same keys, so only the largest counts.
    pub fn samples(&self) -> Vec<Sample> {
        let all = self.backups.iter().flat_map(|(id, link)| link.samples.iter().map(move |sample| (id, sample)));
        let mut all: Vec<_> = all.collect();
        all.sort_by_key(|(_, sample)| &sample.key);
        let mut samples = Vec::<Sample>::new();
        let mut overlapping = BTreeSet::new();
        for (id, sample) in all {
            match samples.last_mut().filter(|_| overlapping.insert(id)) {
                Some(last) => last.bytes = last.bytes.max(sample.bytes),
                None => {
                    samples.push(sample.clone());
                    overlapping = BTreeSet::from([id]);
                }
            }
        }
        samples
    }
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;

    use super::*;

    #[test]
    fn rewritten_keys_count_once_and_appended_keys_add_up() {
        let bytes = |chain: [&str; 3]| {
            let links = chain.into_iter().zip(0..).map(|(keys, n)| {
                let samples = keys.bytes().map(|key| Sample { key: vec![key].into(), bytes: 1 }).collect();
                (Id::new(Timestamp::ZERO, n), Link { samples, merge_bytes: 0 })
            });
            let survey = Survey { backups: links.collect(), ..Survey::default() };
            survey.samples().iter().map(|sample| sample.bytes).sum::<u64>()
        };
        assert_eq!(bytes(["abcdefgh", "abcd", "abcd"]), 8);
        assert!(bytes(["abcdefgh", "ijklmnop", "qrstuvwx"]) >= 22);
    }
}

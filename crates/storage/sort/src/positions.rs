//! A sort of the positions of versions, and its result.
//!
//! A position is stored as a key without a value: the commit timestamp (8), and then the position's key.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;

use bytes::Bytes;
use drover_types::Timestamp;
use drover_types::watch::Position;

use crate::file::{BLOCK_BYTES, RunFile, Settings};
use crate::merge::Pass;
use crate::space::ScratchDir;

/// The runs that are merged into one. Each holds a block in memory, 5 MiB in all.
const FAN_IN: usize = 64;
/// Limits a sort to three passes, and its list of runs to 6 MiB.
const MAX_RUNS: usize = FAN_IN.pow(3);
const SETTINGS: Settings =
    Settings { is_seekable: true, syncs: true, drops_duplicates: true, merge_bytes: FAN_IN * BLOCK_BYTES };

/// Sorts positions and removes duplicates. While it merges, it takes twice the space of its result.
///
/// Its methods block. They fail with [`ErrorKind::StorageFull`] at a limit, and the sort is unusable after any error.
#[derive(Debug)]
pub struct PositionSort {
    input: RunFile,
    pass: Option<Pass>,
}

impl PositionSort {
    /// Starts an empty sort.
    pub fn new(dir: &ScratchDir) -> io::Result<Self> {
        Ok(Self { input: RunFile::create(dir, SETTINGS)?, pass: None })
    }

    /// Writes `positions` as one run. All calls must precede the first [`PositionSort::merge`].
    pub fn add(&mut self, positions: &BTreeSet<Position>) -> io::Result<()> {
        assert!(self.pass.is_none(), "the merge has begun");
        let runs = self.input.runs().len();
        if runs == MAX_RUNS {
            return Err(io::Error::new(ErrorKind::StorageFull, "the sort has too many runs"));
        }
        positions.iter().try_for_each(|position| self.input.push(&encode(position), &[]))?;
        self.input.end_run(runs as u32)
    }

    /// Does one short step of the merge. Breaks with the result after the last one.
    pub fn merge(mut self) -> io::Result<ControlFlow<SortedPositions, Self>> {
        let pass = match self.pass.take() {
            Some(pass) => pass,
            None if self.input.runs().len() <= 1 => {
                return Ok(ControlFlow::Break(SortedPositions { file: self.input }));
            }
            None => Pass::new(&self.input)?,
        };
        self.pass = pass.step(&mut self.input)?;
        Ok(ControlFlow::Continue(self))
    }
}

/// Distinct positions in a scratch file, in order. Dropping it frees the file, and does not block.
#[derive(Debug)]
pub struct SortedPositions {
    /// Has at most one run.
    file: RunFile,
}

impl SortedPositions {
    /// Passes the positions at or above `from` to `take`, and returns its result. Blocks.
    ///
    /// # Errors
    /// If the disk fails, or a block that was read is damaged.
    pub fn read_from<T>(
        &self,
        from: &Position,
        take: impl FnOnce(&mut dyn Iterator<Item = Position>) -> T,
    ) -> io::Result<T> {
        let run = self.file.runs().first().cloned().unwrap_or_default();
        let from = encode(from);
        let mut cursor = self.file.seek(&run, &from)?;
        let mut next = || -> io::Result<Option<Position>> {
            while cursor.advance(&self.file)? {
                if cursor.key() >= from.as_slice() {
                    return Ok(Some(decode(cursor.key())));
                }
            }
            Ok(None)
        };
        let mut result = Ok(());
        let read = || next().map_err(|error| result = Err(error)).ok().flatten();
        let taken = take(&mut std::iter::from_fn(read).fuse());
        result.map(|()| taken)
    }

    /// Whether the node's scratch files exceed their limit, which may have fallen since they were written.
    pub fn is_space_exceeded(&self) -> bool {
        self.file.is_space_exceeded()
    }
}

/// The bytes have the same order as the positions.
fn encode(position: &Position) -> Vec<u8> {
    [&position.ts.raw().to_be_bytes()[..], &position.key[..]].concat()
}

fn decode(stored: &[u8]) -> Position {
    let (ts, key) = stored.split_first_chunk().expect("the file has only positions");
    Position { ts: Timestamp::from_raw(u64::from_be_bytes(*ts)), key: Bytes::copy_from_slice(key) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use super::*;
    use crate::ScratchSpace;

    fn scratch_dir(root: &tempfile::TempDir, limit_bytes: u64) -> ScratchDir {
        ScratchDir { space: ScratchSpace::new(limit_bytes), path: root.path().to_owned() }
    }

    /// Positions ascend with their numbers. Their keys have up to 300 bytes.
    fn position(number: u64) -> Position {
        let key = vec![b'k'; (number % 4 * 100) as usize].into();
        Position { ts: Timestamp::from_raw(number / 4), key }
    }

    /// Sorts the positions `0..count`, each of which is in two runs if there are several.
    fn sort(dir: &ScratchDir, count: u64, runs: u64) -> io::Result<SortedPositions> {
        let mut sort = PositionSort::new(dir)?;
        for run in 0..runs {
            let numbers = (0..count).filter(|number| number % runs == run || (number + 1) % runs == run);
            sort.add(&numbers.map(position).collect())?;
        }
        loop {
            match sort.merge()? {
                ControlFlow::Continue(rest) => sort = rest,
                ControlFlow::Break(sorted) => return Ok(sorted),
            }
        }
    }

    fn read(sorted: &SortedPositions, from: u64, limit: usize) -> io::Result<Vec<Position>> {
        sorted.read_from(&position(from), |positions| positions.take(limit).collect())
    }

    #[test]
    fn any_number_of_runs_merges_into_one_that_can_be_read_from_anywhere() {
        let root = tempfile::tempdir().unwrap();
        let dir = scratch_dir(&root, u64::MAX);
        for (count, runs) in [(0, 1), (1, 3), (900, 1), (900, 64), (900, 65), (11_000, 130)] {
            let sorted = sort(&dir, count, runs).unwrap();
            assert!(read(&sorted, 0, usize::MAX).unwrap().into_iter().eq((0..count).map(position)));
            for from in (0..count).step_by(97).chain([count]) {
                assert!(read(&sorted, from, 3).unwrap().into_iter().eq((from..count).take(3).map(position)));
            }
        }
    }

    #[test]
    fn files_have_no_name_and_stay_within_their_space() {
        let root = tempfile::tempdir().unwrap();
        let dir = scratch_dir(&root, 500_000);
        let sorted = sort(&dir, 900, 3).unwrap();
        let used_bytes = dir.space.used_bytes();
        assert_eq!(used_bytes, sorted.file.file().metadata().unwrap().len());
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);
        assert_eq!(sort(&dir, 900, 3).unwrap_err().kind(), ErrorKind::StorageFull);
        assert_eq!(dir.space.used_bytes(), used_bytes);
        assert!(!sorted.is_space_exceeded());
        dir.space.set_limit(used_bytes - 1);
        assert!(sorted.is_space_exceeded());
        drop(sorted);
        assert_eq!(dir.space.used_bytes(), 0);
    }

    #[test]
    fn a_damaged_or_truncated_file_fails_the_read() {
        let root = tempfile::tempdir().unwrap();
        let sorted = sort(&scratch_dir(&root, u64::MAX), 900, 1).unwrap();
        let file = sorted.file.file();
        let file_bytes = file.metadata().unwrap().len();
        for offset in (0..24).chain((24..file_bytes).step_by(9_973)) {
            let mut byte = [0];
            file.read_exact_at(&mut byte, offset).unwrap();
            file.write_all_at(&[byte[0] ^ 1], offset).unwrap();
            assert_eq!(read(&sorted, 0, usize::MAX).unwrap_err().kind(), ErrorKind::InvalidData);
            file.write_all_at(&byte, offset).unwrap();
        }
        assert_eq!(read(&sorted, 0, usize::MAX).unwrap().len(), 900);
        file.set_len(file_bytes - 1).unwrap();
        assert_eq!(read(&sorted, 0, usize::MAX).unwrap_err().kind(), ErrorKind::UnexpectedEof);
    }
}

//! The merge sort, and its result.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap};
use std::io::{self, ErrorKind};
use std::ops::ControlFlow;

use drover_types::watch::Position;

use super::file::{RunCursor, RunFile};
use super::space::ScratchDir;

/// The runs that are merged into one. Each holds a block in memory, 5 MiB in all.
const FAN_IN: usize = 64;
/// Limits a sort to three passes, and its list of runs to 4 MiB.
const MAX_RUNS: usize = FAN_IN.pow(3);
/// The positions that one call of [`PositionSort::merge`] reads.
const STEP_POSITIONS: usize = 20_000;

/// Sorts positions and removes duplicates. While it merges, it takes twice the space of its result.
///
/// Its methods block. They fail with [`ErrorKind::StorageFull`] at a limit, and the sort is unusable after any error.
#[derive(Debug)]
pub struct PositionSort {
    dir: ScratchDir,
    input: RunFile,
    pass: Option<Pass>,
}

impl PositionSort {
    /// Starts an empty sort.
    pub fn new(dir: &ScratchDir) -> io::Result<Self> {
        Ok(Self { dir: dir.clone(), input: RunFile::create(dir)?, pass: None })
    }

    /// Writes `positions` as one run. All calls must precede the first [`PositionSort::merge`].
    pub fn add(&mut self, positions: &BTreeSet<Position>) -> io::Result<()> {
        assert!(self.pass.is_none(), "the merge has begun");
        if self.input.runs().len() == MAX_RUNS {
            return Err(io::Error::new(ErrorKind::StorageFull, "the sort has too many runs"));
        }
        positions.iter().try_for_each(|position| self.input.push(position))?;
        self.input.end_run()
    }

    /// Does one short step of the merge. Breaks with the result after the last one.
    pub fn merge(mut self) -> io::Result<ControlFlow<SortedPositions, Self>> {
        if self.input.runs().len() <= 1 {
            return Ok(ControlFlow::Break(SortedPositions { file: self.input }));
        }
        let mut pass = self.pass.take().map_or_else(|| Pass::new(&self.dir), Ok)?;
        if pass.step(&self.input)? {
            self.input = pass.output;
        } else {
            self.pass = Some(pass);
        }
        Ok(ControlFlow::Continue(self))
    }
}

/// Merges each group of [`FAN_IN`] runs into one run of a new file.
#[derive(Debug)]
struct Pass {
    output: RunFile,
    /// One for each run of the current group.
    cursors: Vec<RunCursor>,
    /// The next position of each cursor that has one, with the cursor's index.
    heads: BinaryHeap<Reverse<(Position, usize)>>,
}

impl Pass {
    fn new(dir: &ScratchDir) -> io::Result<Self> {
        Ok(Self { output: RunFile::create(dir)?, cursors: Vec::new(), heads: BinaryHeap::new() })
    }

    /// Returns whether the pass is complete.
    fn step(&mut self, input: &RunFile) -> io::Result<bool> {
        for _ in 0..STEP_POSITIONS {
            if let Some(Reverse((position, cursor))) = self.heads.pop() {
                self.advance(cursor, input)?;
                // Of equal positions, only the last one is written.
                if self.heads.peek().is_none_or(|Reverse((next, _))| *next != position) {
                    self.output.push(&position)?;
                }
                continue;
            }
            self.output.end_run()?;
            let Some(group) = input.runs().chunks(FAN_IN).nth(self.output.runs().len()) else { return Ok(true) };
            self.cursors = group.iter().cloned().map(RunCursor::new).collect();
            (0..group.len()).try_for_each(|cursor| self.advance(cursor, input))?;
        }
        Ok(false)
    }

    fn advance(&mut self, cursor: usize, input: &RunFile) -> io::Result<()> {
        if let Some(position) = self.cursors[cursor].read(input)? {
            self.heads.push(Reverse((position, cursor)));
        }
        Ok(())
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
        let mut cursor = self.file.seek(&run, from)?;
        let mut result = Ok(());
        let read = || cursor.read(&self.file).map_err(|error| result = Err(error)).ok().flatten();
        let positions = std::iter::from_fn(read).fuse().skip_while(|position| position < from);
        let taken = take(&mut positions.map(|position| position.detached()));
        result.map(|()| taken)
    }

    /// Whether the node's scratch files exceed their limit, which may have fallen since they were written.
    pub fn is_space_exceeded(&self) -> bool {
        self.file.is_space_exceeded()
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::FileExt;

    use drover_types::Timestamp;

    use super::*;
    use crate::scratch::ScratchSpace;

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

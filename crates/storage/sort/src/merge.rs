//! Merges the runs of a file. Records with equal keys stay in the order of the input.

use std::cmp::Ordering;
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::io;

use crate::file::{Run, RunCursor, RunFile};

/// The records that one call of [`Pass::step`] reads.
const STEP_RECORDS: usize = 20_000;

/// The records of several runs, in order.
#[derive(Debug, Default)]
pub(crate) struct Merge {
    heads: BinaryHeap<Head>,
}

impl Merge {
    pub(crate) fn new(file: &RunFile, runs: &[Run]) -> io::Result<Self> {
        let mut heads = BinaryHeap::with_capacity(runs.len());
        for run in runs {
            let mut cursor = RunCursor::new(run.clone());
            if cursor.advance(file)? {
                heads.push(Head(cursor));
            }
        }
        Ok(Self { heads })
    }

    /// The lowest key, and its value.
    pub(crate) fn peek(&self) -> Option<(&[u8], &[u8])> {
        self.heads.peek().map(|head| head.0.record())
    }

    /// Drops the record that [`Merge::peek`] returns.
    pub(crate) fn advance(&mut self, file: &RunFile) -> io::Result<()> {
        let Some(mut head) = self.heads.peek_mut() else { return Ok(()) };
        if !head.0.advance(file)? {
            PeekMut::pop(head);
        }
        Ok(())
    }
}

/// A cursor that is at a record. The order is reversed, so that the heap returns the lowest key of the earliest run.
#[derive(Debug)]
struct Head(RunCursor);

impl Ord for Head {
    fn cmp(&self, other: &Self) -> Ordering {
        other.0.key().cmp(self.0.key()).then_with(|| other.0.run_number().cmp(&self.0.run_number()))
    }
}

impl PartialOrd for Head {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Head {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Head {}

/// How many of the last runs of `file` can be merged at once. Two always can, so that each pass makes progress.
pub(crate) fn fan_in(file: &RunFile) -> usize {
    let mut bytes = 0;
    let fitting = file.runs().iter().rev().take_while(|run| {
        bytes += run.cursor_bytes();
        bytes <= file.settings().merge_bytes
    });
    fitting.count().max(2).min(file.runs().len())
}

/// Merges each group of adjacent runs into one run of a new file.
///
/// It takes the groups from the end of the input, and truncates the input after each. A pass therefore needs further
/// space for only one group.
#[derive(Debug)]
pub(crate) struct Pass {
    output: RunFile,
    group: Merge,
    /// The number of any run in the group. Adjacent runs are also adjacent in the order of the input.
    group_number: u32,
    /// The runs of the input that precede the group.
    unmerged_runs: usize,
}

impl Pass {
    pub(crate) fn new(input: &RunFile) -> io::Result<Self> {
        let output = input.create_sibling()?;
        Ok(Self { output, group: Merge::default(), group_number: 0, unmerged_runs: input.runs().len() })
    }

    /// Does a short part of the pass. Returns the pass, unless it is complete and has replaced `input` by its output.
    pub(crate) fn step(mut self, input: &mut RunFile) -> io::Result<Option<Self>> {
        for _ in 0..STEP_RECORDS {
            if let Some((key, value)) = self.group.peek() {
                let is_dropped = input.settings().drops_duplicates && self.output.last_key() == Some(key);
                if !is_dropped {
                    self.output.push(key, value)?;
                }
                self.group.advance(input)?;
                continue;
            }
            self.output.end_run(self.group_number)?;
            if self.unmerged_runs == 0 {
                *input = self.output;
                return Ok(None);
            }
            input.truncate(self.unmerged_runs)?;
            self.unmerged_runs -= fan_in(input);
            let runs = &input.runs()[self.unmerged_runs..];
            self.group = Merge::new(input, runs)?;
            self.group_number = runs[0].number;
        }
        Ok(Some(self))
    }
}

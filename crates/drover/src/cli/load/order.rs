//! Checks the input, and chooses the order in which its rows are written.
//!
//! A large regular file is written in key order. The pass that checks it also sorts it, so every temporary file is
//! complete before the first write. If the sort fails, the load can therefore still write the rows in file order.

use drover_records::{RowSort, SortedRows, SortedStart};
use drover_sort::ScratchDir;
use indicatif::ProgressBar;

use super::source::{Counts, Source};
use crate::cli::notice;

/// A smaller file takes only a few rounds of transactions, and gains nothing from a sort.
const MIN_SORTED_BYTES: u64 = 8 << 20;
/// One merge in this much memory sorts about 50 GB, and two sort 40 TB.
const SORT_MEMORY_BYTES: usize = 64 << 20;

/// The rows to write.
pub enum Input {
    FileOrder(Source),
    /// With the counts of the whole file, whose problems have been reported.
    KeyOrder(Box<SortedRows>, Counts),
}

/// Blocks, and writes nothing to the cluster.
pub fn prepare(mut source: Source, parallel: usize) -> anyhow::Result<Input> {
    if parallel > 1 && source.size().is_some_and(|size| size >= MIN_SORTED_BYTES) {
        return check_and_sort(source, &ScratchDir::temporary(), SORT_MEMORY_BYTES);
    }
    source.check()?;
    Ok(Input::FileOrder(source))
}

fn check_and_sort(mut source: Source, dir: &ScratchDir, memory_bytes: usize) -> anyhow::Result<Input> {
    let mut start = SortedStart::default();
    let mut sort = Ok(RowSort::new(dir.clone(), memory_bytes));
    let (counts, messages) = source.check_rows(|row| {
        if let Ok(running) = &mut sort
            && !start.extend_to(&row.key)
            && let Err(error) = running.push(row)
        {
            sort = Err(error);
        }
    })?;
    let spinner = ProgressBar::new_spinner();
    spinner.set_message("sorting");
    let sorted = sort.and_then(RowSort::finish);
    spinner.finish_and_clear();
    match sorted {
        Ok(sorted) => {
            for message in &messages {
                notice(message);
            }
            Ok(Input::KeyOrder(Box::new(sorted.with_start(&start, source.into_rows()?)?), counts))
        }
        Err(error) => {
            notice(&format!(
                "warning: cannot sort the file in {:?}: {error}; it is loaded unsorted, which is slower; set TMPDIR to a \
                 writable directory with more free space",
                dir.path
            ));
            Ok(Input::FileOrder(source))
        }
    }
}

#[cfg(test)]
mod tests {
    use std::ops::ControlFlow;

    use drover_records::{Format, Layout, Row};
    use drover_sort::ScratchSpace;

    use super::*;

    /// Sorts a file with so little memory that a second stored row needs a temporary file.
    fn sort(text: &str, space_bytes: u64) -> anyhow::Result<Input> {
        let root = tempfile::tempdir().unwrap();
        let path = root.path().join("rows.csv");
        std::fs::write(&path, text).unwrap();
        let dir = ScratchDir { space: ScratchSpace::new(space_bytes), path: root.path().to_owned() };
        check_and_sort(Source::open(&path, Layout::new(Format::Csv)).unwrap(), &dir, 0)
    }

    #[test]
    fn the_second_reading_skips_the_rows_that_the_check_has_skipped() {
        let text = "b,1\nbad\nb,drover-lock/1 x\nd,4\nc,5\na,6\nd,7\n";
        let Input::KeyOrder(mut rows, counts) = sort(text, u64::MAX).unwrap() else { panic!("the file is unsorted") };
        let puts = rows.next_batch(usize::MAX).unwrap().unwrap().puts;
        assert_eq!(Vec::from_iter(puts.iter().map(|put| (put.line, put.rows))), [(6, 1), (1, 1), (5, 1), (7, 2)]);
        assert_eq!([counts.rows, counts.malformed, counts.locks], [7, 1, 1]);
    }

    #[test]
    fn a_file_is_written_in_its_own_order_if_the_temporary_space_runs_out() {
        assert!(matches!(sort("a,1\nb,2\nc,3\nd,4\n", 0), Ok(Input::KeyOrder(..))));
        for space_bytes in [0, 40, 70] {
            let input = sort("d,1\nc,2\nb,3\na,4\n", space_bytes).unwrap();
            let Input::FileOrder(source) = input else { panic!("{space_bytes} bytes were enough") };
            let mut lines = Vec::new();
            let each = |row: Row| {
                lines.push(row.line);
                ControlFlow::Continue(())
            };
            source.read(&ProgressBar::hidden(), each).unwrap();
            assert_eq!(lines, [1, 2, 3, 4]);
        }
    }

    #[test]
    fn the_check_continues_after_the_sort_has_failed() {
        let error = sort("d,1\nc,2\nb,3\na,\"4\n", 0).err().unwrap();
        assert!(error.to_string().starts_with("line 4: a quote"), "{error}");
    }
}

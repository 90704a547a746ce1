//! A stable sort of keys and values, and its result.

use std::io;

use crate::buffer::Buffer;
use crate::file::{RunFile, Settings};
use crate::merge::{Merge, Pass, fan_in};
use crate::space::ScratchDir;

/// Sorts any number of records by key. Those with equal keys stay in the order in which they were pushed.
///
/// Records that fit its memory need no file. Otherwise the files take the size of the records. If there are too many
/// runs for one merge, they take up to twice that size, and less as the input grows.
///
/// Its methods block. They fail with [`io::ErrorKind::StorageFull`] at a limit, and the sort is unusable after any error.
#[derive(Debug)]
pub struct RecordSort {
    dir: ScratchDir,
    settings: Settings,
    buffer: Buffer,
    file: Option<RunFile>,
}

impl RecordSort {
    /// Starts an empty sort. It uses `memory_bytes`, which must be below 4 GiB, plus a few times its largest record.
    pub fn new(dir: ScratchDir, memory_bytes: usize) -> Self {
        let settings =
            Settings { is_seekable: false, syncs: false, drops_duplicates: false, merge_bytes: memory_bytes };
        Self { dir, settings, buffer: Buffer::new(memory_bytes), file: None }
    }

    /// Adds a record whose value is the concatenation of `value`.
    pub fn push(&mut self, key: &[u8], value: &[&[u8]]) -> io::Result<()> {
        if !self.buffer.fits(key, value) {
            let file = self.file.take().map_or_else(|| RunFile::create(&self.dir, self.settings), Ok)?;
            write_run(&mut self.buffer, self.file.insert(file))?;
        }
        self.buffer.push(key, value);
        Ok(())
    }

    /// Ends the input, and merges until one merge is left. Reading the result takes no further space.
    pub fn finish(self) -> io::Result<SortedRecords> {
        let Self { mut buffer, file, .. } = self;
        let Some(mut file) = file else {
            buffer.sort();
            return Ok(SortedRecords(Sorted::InMemory { buffer, next: 0 }));
        };
        write_run(&mut buffer, &mut file)?;
        // The merges need its memory.
        drop(buffer);
        while fan_in(&file) < file.runs().len() {
            let mut pass = Pass::new(&file)?;
            while let Some(rest) = pass.step(&mut file)? {
                pass = rest;
            }
        }
        let merge = Merge::new(&file, file.runs())?;
        Ok(SortedRecords(Sorted::InFile { file, merge }))
    }
}

/// Moves the records of `buffer` into a new run.
fn write_run(buffer: &mut Buffer, file: &mut RunFile) -> io::Result<()> {
    buffer.sort();
    for (key, value) in (0..).map_while(|index| buffer.get(index)) {
        file.push(key, value)?;
    }
    buffer.clear();
    file.end_run(u32::try_from(file.runs().len()).map_err(io::Error::other)?)
}

/// The records of a [`RecordSort`], in order. Dropping it frees its file, and does not block.
#[derive(Debug)]
pub struct SortedRecords(Sorted);

#[derive(Debug)]
enum Sorted {
    InMemory { buffer: Buffer, next: usize },
    InFile { file: RunFile, merge: Merge },
}

impl SortedRecords {
    /// The next key and its value, or `None` at the end.
    pub fn peek(&self) -> Option<(&[u8], &[u8])> {
        match &self.0 {
            Sorted::InMemory { buffer, next } => buffer.get(*next),
            Sorted::InFile { merge, .. } => merge.peek(),
        }
    }

    /// Drops the record that [`SortedRecords::peek`] returns. Blocks.
    ///
    /// # Errors
    /// If the disk fails, or a block is damaged. The remaining records must then be discarded.
    pub fn advance(&mut self) -> io::Result<()> {
        match &mut self.0 {
            Sorted::InMemory { next, .. } => *next += 1,
            Sorted::InFile { file, merge } => merge.advance(file)?,
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;
    use std::io::ErrorKind;
    use std::os::unix::fs::{FileExt, PermissionsExt};

    use proptest::prelude::*;

    use super::*;
    use crate::ScratchSpace;
    use crate::file::BLOCK_BYTES;

    type Records = Vec<(Vec<u8>, Vec<u8>)>;

    fn scratch_dir(root: &tempfile::TempDir, limit_bytes: u64) -> ScratchDir {
        ScratchDir { space: ScratchSpace::new(limit_bytes), path: root.path().to_owned() }
    }

    fn sort(dir: &ScratchDir, memory_bytes: usize, records: &Records) -> io::Result<SortedRecords> {
        let mut sort = RecordSort::new(dir.clone(), memory_bytes);
        for (key, value) in records {
            let (front, back) = value.split_at(value.len() / 2);
            sort.push(key, &[front, back])?;
        }
        sort.finish()
    }

    fn read(mut sorted: SortedRecords) -> io::Result<Records> {
        let mut records = Vec::new();
        while let Some((key, value)) = sorted.peek() {
            records.push((key.to_vec(), value.to_vec()));
            sorted.advance()?;
        }
        Ok(records)
    }

    fn sorted_by_a_map(records: &Records) -> Records {
        let map: BTreeMap<_, _> =
            records.iter().enumerate().map(|(index, record)| ((&record.0, index), record)).collect();
        map.into_values().cloned().collect()
    }

    fn descending(count: u32, value_bytes: usize) -> Records {
        (0..count).rev().map(|number| (number.to_be_bytes().to_vec(), vec![number as u8; value_bytes])).collect()
    }

    fn file_of(sorted: &SortedRecords) -> &RunFile {
        let Sorted::InFile { file, .. } = &sorted.0 else { panic!("the records fit the memory") };
        file
    }

    /// Keys repeat, share long prefixes, and differ only in trailing zeros.
    fn keys() -> impl Strategy<Value = Vec<u8>> {
        let part = proptest::sample::select(vec![vec![0_u8], vec![255], vec![0; 13], vec![b'k'; 13]]);
        proptest::collection::vec(part, 0..7).prop_map(|parts| parts.concat())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(48))]

        #[test]
        fn records_come_out_as_from_a_map_with_any_memory(
            input in proptest::collection::vec(
                (keys(), prop_oneof![100 => 0..200_usize, 1 => BLOCK_BYTES - 100..2 * BLOCK_BYTES]),
                0..600,
            ),
            memory_bytes in prop_oneof![0..5_000_usize, BLOCK_BYTES..5 * BLOCK_BYTES, Just(8_usize << 20)],
        ) {
            let value = |index: usize, padding: usize| [index.to_be_bytes().to_vec(), vec![7; padding]].concat();
            let records: Records =
                input.into_iter().enumerate().map(|(index, (key, padding))| (key, value(index, padding))).collect();
            let root = tempfile::tempdir().unwrap();
            let dir = scratch_dir(&root, u64::MAX);
            let sorted = read(sort(&dir, memory_bytes, &records).unwrap()).unwrap();
            prop_assert!(sorted == sorted_by_a_map(&records));
            prop_assert_eq!(dir.space.used_bytes(), 0);
        }
    }

    #[test]
    fn records_that_fit_the_memory_need_no_file() {
        let root = tempfile::tempdir().unwrap();
        let dir = scratch_dir(&root, 0);
        let records = descending(100, 100);
        assert_eq!(read(sort(&dir, 20_000, &records).unwrap()).unwrap(), sorted_by_a_map(&records));
        assert_eq!(sort(&dir, 10_000, &records).unwrap_err().kind(), ErrorKind::StorageFull);
    }

    #[test]
    fn a_file_has_no_name_and_is_private() {
        let root = tempfile::tempdir().unwrap();
        let sorted = sort(&scratch_dir(&root, u64::MAX), 1_000, &descending(100, 100)).unwrap();
        assert_eq!(file_of(&sorted).file().metadata().unwrap().permissions().mode() & 0o777, 0o600);
        assert_eq!(std::fs::read_dir(root.path()).unwrap().count(), 0);
    }

    #[test]
    fn a_merge_of_large_values_takes_fewer_runs_at_once() {
        let root = tempfile::tempdir().unwrap();
        let memory_bytes = 5 << 20;
        let records = descending(12, 2 << 20);
        let sorted = sort(&scratch_dir(&root, u64::MAX), memory_bytes, &records).unwrap();
        // The input makes six runs.
        assert_eq!(file_of(&sorted).runs().len(), 2);
        assert!(read(sorted).unwrap() == sorted_by_a_map(&records));
    }

    #[test]
    fn a_pass_needs_further_space_for_only_one_group() {
        let root = tempfile::tempdir().unwrap();
        // Twelve runs of 320 kB, which are merged four at a time.
        let records = descending(12 * 32, 10_000);
        assert!(sort(&scratch_dir(&root, 5_200_000), 4 * BLOCK_BYTES, &records).is_ok());
        let full = sort(&scratch_dir(&root, 5_000_000), 4 * BLOCK_BYTES, &records);
        assert_eq!(full.unwrap_err().kind(), ErrorKind::StorageFull);
    }

    #[test]
    fn a_damaged_file_fails_the_read() {
        let root = tempfile::tempdir().unwrap();
        let sorted = sort(&scratch_dir(&root, u64::MAX), 4 * BLOCK_BYTES, &descending(100, 10_000)).unwrap();
        // The merge has read only the first block of each run.
        file_of(&sorted).file().write_all_at(b"damage", 100_000).unwrap();
        assert_eq!(read(sorted).unwrap_err().kind(), ErrorKind::InvalidData);
    }
}

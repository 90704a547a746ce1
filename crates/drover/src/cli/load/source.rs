//! The file or pipe to load. Shows progress, and reports warnings and malformed rows.

use std::fs::File;
use std::io::{Seek, SeekFrom};
use std::ops::ControlFlow;
use std::os::fd::AsFd;
use std::path::Path;

use anyhow::Context;
use drover_backup::is_lock;
use drover_records::{Error, Item, Layout, Reader, Repeats, Row, Rows};
use indicatif::ProgressBar;

use super::MAX_REPORTED;
use crate::cli::{UsageError, notice, progress};

pub struct Source {
    file: File,
    /// The size of a regular file, which can be read twice.
    size: Option<u64>,
    layout: Layout,
}

/// The rows that were read.
#[derive(Debug, Default, Clone, Copy)]
pub struct Counts {
    /// Includes the malformed ones and the locks.
    pub rows: u64,
    pub malformed: u64,
    /// The rows that are skipped because they are locks, or would replace one.
    pub locks: u64,
}

impl Counts {
    pub fn written(self) -> u64 {
        self.rows - self.malformed - self.locks
    }

    /// The end of a summary, which counts the rows that are not written.
    pub fn skipped(self) -> String {
        match self.locks {
            0 => format!("{} malformed", self.malformed),
            locks => format!("{} malformed, {locks} skipped (lock)", self.malformed),
        }
    }
}

impl Source {
    pub fn open(path: &Path, layout: Layout) -> anyhow::Result<Self> {
        let file = match path.as_os_str() == "-" {
            true => std::io::stdin().as_fd().try_clone_to_owned().map(File::from),
            false => File::open(path),
        };
        let file = file.with_context(|| format!("cannot open {path:?}"))?;
        let metadata = file.metadata()?;
        anyhow::ensure!(!metadata.is_dir(), "{path:?} is a directory; load one file at a time");
        Ok(Self { file, size: metadata.is_file().then_some(metadata.len()), layout })
    }

    /// The size of a regular file.
    pub fn size(&self) -> Option<u64> {
        self.size
    }

    /// Reads a regular file to its end and rewinds it, so that a refusal comes before any write.
    pub fn check(&mut self) -> anyhow::Result<()> {
        if self.size.is_some() {
            let start = self.file.stream_position()?;
            let bar = self.bar().with_message("checking");
            for item in self.items(&bar)? {
                item?;
            }
            self.file.seek(SeekFrom::Start(start))?;
        }
        Ok(())
    }

    /// Checks a regular file too, and passes the rows of [`Source::read`] to `each`. Returns their counts, and the few
    /// messages that `read` would have printed.
    pub fn check_rows(&mut self, mut each: impl FnMut(&Row)) -> anyhow::Result<(Counts, Vec<String>)> {
        let start = self.file.stream_position()?;
        let bar = self.bar().with_message("checking");
        let mut messages = Vec::new();
        let report = |text: &str| messages.push(text.to_owned());
        let counts = self.read_and_report(&bar, report, |row| {
            each(&row);
            ControlFlow::Continue(())
        })?;
        self.file.seek(SeekFrom::Start(start))?;
        Ok((counts, messages))
    }

    /// The rows of [`Source::read`], without its messages.
    pub fn into_rows(self) -> anyhow::Result<Rows> {
        let items = Reader::new(self.file, &self.layout).map_err(classify)?;
        Ok(Box::new(items.filter_map(|item| match item {
            Ok(Item::Row(row)) if !is_lock(&row.value) => Some(Ok(row)),
            Ok(Item::Row(_) | Item::Malformed(_) | Item::Warning(_)) => None,
            Err(error) => Some(Err(error)),
        })))
    }

    /// A progress bar for one pass over the source.
    pub fn bar(&self) -> ProgressBar {
        let sized = |size| progress::bar(size, "{bar:30} {bytes}/{total_bytes} {msg} eta {eta}");
        self.size.map_or_else(ProgressBar::new_spinner, sized)
    }

    /// Passes each valid row that is not a lock to `each`. Blocks.
    pub fn read(&self, bar: &ProgressBar, each: impl FnMut(Row) -> ControlFlow<()>) -> anyhow::Result<Counts> {
        self.read_and_report(bar, |text| bar.suspend(|| notice(text)), each)
    }

    fn items(&self, bar: &ProgressBar) -> anyhow::Result<Reader> {
        Reader::new(bar.wrap_read(self.file.try_clone()?), &self.layout).map_err(classify)
    }

    fn read_and_report(
        &self,
        bar: &ProgressBar,
        mut report: impl FnMut(&str),
        mut each: impl FnMut(Row) -> ControlFlow<()>,
    ) -> anyhow::Result<Counts> {
        let mut counts = Counts::default();
        let mut repeats = Repeats::default();
        let shows_rows = bar.message().is_empty();
        for item in self.items(bar)? {
            match item? {
                Item::Warning(problem) => {
                    report(&format!("warning: {problem}"));
                    continue;
                }
                Item::Malformed(problem) => {
                    match counts.malformed {
                        0..MAX_REPORTED => report(&problem.to_string()),
                        MAX_REPORTED => report("further malformed lines are only counted"),
                        _ => {}
                    }
                    counts.malformed += 1;
                }
                Item::Row(row) if is_lock(&row.value) => {
                    if counts.locks == 0 {
                        let why = "locks are skipped, because loading one could give it two holders";
                        report(&format!("warning: line {}: {why}", row.line));
                    }
                    counts.locks += 1;
                }
                Item::Row(row) => {
                    repeats.add(row.line, &row.key);
                    let ControlFlow::Continue(()) = each(row) else { return Ok(counts) };
                }
            }
            counts.rows += 1;
            if shows_rows && counts.rows.is_multiple_of(1_000) {
                bar.set_message(format!("{} rows", counts.rows));
            }
        }
        if let Some(warning) = repeats.warning() {
            report(&format!("warning: {warning}"));
        }
        Ok(counts)
    }
}

fn classify(error: Error) -> anyhow::Error {
    match error {
        Error::NoColumn(why) => UsageError(why).into(),
        error => error.into(),
    }
}

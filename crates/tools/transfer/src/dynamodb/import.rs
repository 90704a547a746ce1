//! The passes of an import: check the files, write their items, and count the table.

use std::path::PathBuf;

use super::export::{self, DataFile};
use super::schema::Schema;
use super::table::Table;
use super::{reader, writer};
use crate::error::{Result, ensure, input, refusal};
use crate::{Monitor, Phase};

/// An import whose files have passed their checks. It has not changed anything yet.
pub struct Import<'a> {
    table: Table,
    files: Vec<DataFile>,
    schema: Schema,
    counts: Counts,
    was_empty: bool,
    monitor: &'a dyn Monitor,
}

/// The result of an import that has written every item.
#[derive(Debug, Clone, Copy)]
pub struct Imported {
    /// The number of items in the files.
    pub items: u64,
    /// The number of items in the table afterwards.
    pub table_items: u64,
    /// Missing lines cannot be detected in these files.
    pub files_without_manifest: usize,
    pub comparison: Comparison,
}

/// How the number of items in the table compares with that in the files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Comparison {
    /// The table has as many items, or more if it had some before.
    Complete,
    /// The table has fewer items, which expired TTLs can explain.
    Expired,
    /// The table has too few items: keys repeat, or a client deleted items.
    TooFew,
    /// The table has too many items: another client wrote to it.
    TooMany,
}

impl Comparison {
    /// Whether the import alone explains the table's number of items.
    pub fn agrees(self) -> bool {
        matches!(self, Self::Complete | Self::Expired)
    }
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Counts {
    pub items: u64,
    /// The items with a TTL, which may be gone before they are counted.
    pub expiring: u64,
}

impl<'a> Import<'a> {
    /// Checks every item in the files or directories at `paths`. The table must be empty, unless `overwrite` is set.
    pub async fn prepare(table: Table, paths: &[PathBuf], overwrite: bool, monitor: &'a dyn Monitor) -> Result<Self> {
        let files = export::find(paths)?;
        let schema = table.schema().await?;
        let was_empty = table.is_empty().await?;
        if !was_empty && !overwrite {
            let name = &table.name;
            return Err(refusal(format!(
                "table {name} is not empty; pass --overwrite to replace items with the same keys"
            )));
        }
        let counts = check(&files, &schema, monitor)?;
        Ok(Self { table, files, schema, counts, was_empty, monitor })
    }

    /// Writes the items, and counts the table.
    ///
    /// # Errors
    /// After any error, the table may have a part of the items.
    pub async fn run(self) -> Result<Imported> {
        let Self { table, files, schema, counts, was_empty, monitor } = self;
        let files_without_manifest = files.iter().filter(|file| file.expected.is_none()).count();
        monitor.begin(Phase::WritingItems, counts.items);
        let written = writer::write(&table, files, schema, monitor).await?;
        ensure!(written == counts.items, "the files changed during the import");
        monitor.begin(Phase::CountingItems, counts.items);
        let table_items = table.count(monitor).await?;
        let comparison = counts.compare(table_items, was_empty);
        Ok(Imported { items: counts.items, table_items, files_without_manifest, comparison })
    }
}

pub(super) fn check(files: &[DataFile], schema: &Schema, monitor: &dyn Monitor) -> Result<Counts> {
    let mut counts = Counts::default();
    monitor.begin(Phase::CheckingFiles, files.iter().map(|file| file.bytes).sum());
    let mut unfinished = None;
    let mut has_end = false;
    for file in files {
        let ends_scan = reader::read(file, monitor, &mut |_, item, _| {
            counts.items += 1;
            counts.expiring += u64::from(schema.has_ttl(&item));
            schema.key(&item).map(drop)
        })?;
        match ends_scan {
            Some(true) => has_end = true,
            Some(false) => unfinished = Some(&file.path),
            None => {}
        }
    }
    if let Some(path) = unfinished.filter(|_| !has_end) {
        return Err(input(format!(
            "{path:?} is part of a scan whose last page is missing; scan without --max-items, --limit and \
             --no-paginate, or extract this part with `jq .Items`"
        )));
    }
    Ok(counts)
}

impl Counts {
    /// Compares the files with a table of `stored` items.
    pub fn compare(self, stored: u64, was_empty: bool) -> Comparison {
        if stored < self.items - self.expiring {
            Comparison::TooFew
        } else if stored < self.items {
            Comparison::Expired
        } else if stored > self.items && was_empty {
            Comparison::TooMany
        } else {
            Comparison::Complete
        }
    }
}

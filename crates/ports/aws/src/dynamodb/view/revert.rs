//! Reverts a table item by item. A step compares one page of two snapshots, and writes it in one transaction.
//!
//! That transaction validates the table's definition, so it needs no lease. Of the items it validates only those that
//! it writes. Each item causes at most one conflict: once a client has written it, it is newer than the revert's
//! cutoff, and the retry skips it.

use bytes::Bytes;
use drover_kit::adapter::{Command, Job, Row, Txn};
use drover_kit::objects::scan::{self, Position};
use drover_kit::objects::{
    self as objects, Difference, PAGE_BYTES, Page, Pairs, Result, Revert, RevertOutcome, RevertedObject,
};
use drover_types::protocols::DYNAMODB;
use futures::future::BoxFuture;

use super::{find, item_row, key_of, valid_name};
use crate::dynamodb::lease::read_table;
use crate::dynamodb::rows;
use crate::dynamodb::table::{Index, Table};
use crate::dynamodb::write::item_of;

/// The present items are read this many at a time, because each may have grown to 400 KB.
const CHUNK_ITEMS: usize = 16;

pub(super) async fn step(revert: &Revert, cursor: Option<Bytes>) -> Result<Page<RevertedObject>> {
    // A copy under a new name has no later snapshot, so only the old one supplies the tables' names.
    let mut later = revert.later().await?.as_ref().unwrap_or(&revert.old).txn();
    let mut old = revert.old.txn();
    let position = Position::find(&mut [&mut old, &mut later], &DYNAMODB.rows(&revert.names), cursor).await?;
    let name = position.name.clone().unwrap_or_default();
    let compared = find(&mut later, &name).await?.filter(|_| revert.rename.is_none());
    let Some(table) = find(&mut old, &name).await? else {
        let note = "the table did not exist in the old state, and a revert deletes no table; use DeleteTable";
        let reports = compared.map(|table| report(&table, RevertOutcome::Kept, note));
        return Ok((reports.into_iter().collect(), position.cursor(None)));
    };

    let [prefix, later_prefix] = [Some(&table), compared.as_ref()].map(|table| Some(Bytes::from(table?.prefix(None))));
    let (mut pairs, next) = match &revert.item {
        None => scan::compare([(&mut old, prefix), (&mut later, later_prefix)], &position.start).await?,
        Some(item) => {
            let row = item_row(&table, item)?;
            let suffix = row.slice(table.prefix(None).len()..);
            let later_row = Vec::from_iter(compared.as_ref().map(|table| row_in(table, &suffix)));
            (Pairs::from([(suffix, [old.peek(&row).await?, later.peek_many(&later_row).await?.pop().flatten()])]), None)
        }
    };
    pairs.retain(|_, [old, later]| value(old) != value(later) || old.is_some() && !revert.is_in_place());

    let name = valid_name(&revert.new_name(&name))?.to_owned();
    let definition_key = rows::definition_key(&name);
    let at_cutoff = compared.filter(|_| revert.is_in_place());
    let items = pairs.into_iter().collect();
    let is_first = position.start.is_empty();
    let batch = Batch { revert: revert.clone(), old: table, at_cutoff, name, items, is_first, next };
    let (reports, next) = revert.commit(Job::new(vec![definition_key], Vec::new(), batch)).await?;
    Ok((reports, position.cursor(next)))
}

struct Batch {
    revert: Revert,
    old: Table,
    /// The table's definition at the cutoff. Known only if the source and the target are the same keyspace and name.
    at_cutoff: Option<Table>,
    /// The table to write.
    name: String,
    items: Vec<(Bytes, [Option<Row>; 2])>,
    is_first: bool,
    next: Option<Bytes>,
}

impl Command<Page<RevertedObject>> for Batch {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<Page<RevertedObject>>> {
        Box::pin(async move {
            let (table, report) = self.open(txn).await?;
            let mut reports = Vec::from_iter(report.filter(|_| self.is_first || table.is_none()));
            let Some(table) = table else { return Ok((reports, None)) };
            let unfinished = self.write_items(txn, &table, &mut reports).await?;
            Ok((reports, unfinished.or_else(|| self.next.clone())))
        })
    }
}

impl Batch {
    /// Finds or creates the table to write the items to. Returns `None` for the table, with a report of why, if the
    /// revert must skip it.
    async fn open(&self, txn: &mut Txn) -> Result<(Option<Table>, Option<RevertedObject>)> {
        let Self { revert, old, at_cutoff, name, .. } = self;
        let refuse = |outcome, note| Ok((None, Some(report(old, outcome, note))));
        let is_written = txn.written_after(&[rows::definition_key(name)], revert.target.at).await?[0];
        let Some(table) = read_table(txn, name).await? else {
            let outcome = revert.decide(Difference::Missing, is_written);
            if outcome == RevertOutcome::Newer {
                return refuse(outcome, "the table was deleted after the cutoff");
            }
            let table = self.empty_table(txn);
            if revert.writes(outcome) {
                txn.put(rows::definition_key(name), table.encode(), None)?;
            }
            return Ok((Some(table), Some(report(old, outcome, ""))));
        };
        let is_restored = table.restored_from == Some(self.origin());
        let is_newer = match at_cutoff {
            Some(earlier) => earlier.generation != table.generation,
            None if is_restored => false,
            None => revert.is_in_place() || is_written && table.created_ms >= revert.target.at.physical().unix_ms(),
        };
        if revert.rename.is_some() && !is_restored {
            return refuse(RevertOutcome::Lost, "another table has the new name; choose a name that is free");
        }
        if is_newer {
            return refuse(RevertOutcome::Newer, "the table was created again after the cutoff");
        }
        if table.key != old.key {
            return refuse(RevertOutcome::Lost, "the table now has another key schema; restore it under another name");
        }
        let note = lost_schema(old, &table).filter(|_| revert.item.is_none());
        Ok((Some(table), note.map(|note| report(old, RevertOutcome::Lost, &note))))
    }

    /// The value for [`Table::restored_from`]. For a copy under a new name it includes the snapshot's time, so that a
    /// revert to another time does not resume this copy.
    fn origin(&self) -> u64 {
        self.old.generation ^ self.revert.rename.as_ref().map_or(0, |_| self.revert.old.at.raw())
    }

    /// The old definition in a fresh generation. Without items, it needs no backfill.
    fn empty_table(&self, txn: &Txn) -> Table {
        let mut table = Table {
            name: self.name.clone(),
            generation: rand::random(),
            restored_from: Some(self.origin()),
            suspension: None,
            created_ms: txn.now().physical().unix_ms(),
            ..self.old.clone()
        };
        table.end_backfill();
        table
    }

    /// Reverts the items. If the transaction fills up, returns the key suffix of the first one that is left.
    async fn write_items(
        &self,
        txn: &mut Txn,
        table: &Table,
        reports: &mut Vec<RevertedObject>,
    ) -> Result<Option<Bytes>> {
        let copies = table.indexes.len() + 1;
        let mut bytes = 0;
        for chunk in self.items.chunks(CHUNK_ITEMS) {
            let keys: Vec<_> = chunk.iter().map(|(suffix, _)| row_in(table, suffix)).collect();
            let states = txn.peek_since(&keys, self.revert.target.at).await?;
            for (((suffix, [old, later]), key), (present, is_newer)) in chunk.iter().zip(&keys).zip(states) {
                let size = copies * (2 * key.len() + value(old).map_or(0, Bytes::len));
                if bytes > 0 && (bytes + size > 2 * PAGE_BYTES || !txn.can_spare(2 * copies, size)) {
                    return Ok(Some(suffix.clone()));
                }
                bytes += size + value(&present).map_or(0, Bytes::len);
                let item = old.as_ref().map(item_of).transpose()?;
                let expiry = item.as_ref().and_then(|item| table.expiry(item, txn.now()));
                let difference = Difference::between(value(old), value(&present));
                let (outcome, note) = match self.revert.decide(difference, is_newer) {
                    RevertOutcome::Created | RevertOutcome::Replaced if expiry.is_some_and(|at| at <= txn.now()) => {
                        (RevertOutcome::Lost, "the old item has expired; to restore it, first disable the table's TTL")
                    }
                    outcome => (outcome, ""),
                };
                if self.revert.writes(outcome) {
                    let present = txn.get(key).await?.as_ref().map(item_of).transpose()?;
                    table.write_item(txn, key, present.as_ref(), item.as_ref())?;
                }
                let item = key_of(table, old.as_ref().or(later.as_ref()).expect("one snapshot has the item"))?;
                reports.push(RevertedObject { item, ..report(&self.old, outcome, note) });
            }
        }
        Ok(None)
    }
}

/// Describes the parts of the old schema that the table no longer has.
fn lost_schema(old: &Table, table: &Table) -> Option<String> {
    let is_lost = |old: &&Index| {
        table.index(&old.name).is_none_or(|index| index.key != old.key || index.included != old.included)
    };
    let mut parts: Vec<_> = old.indexes.iter().filter(is_lost).map(|index| format!("index {}", index.name)).collect();
    parts.extend((old.ttl.attribute != table.ttl.attribute).then(|| "the TTL setting".to_owned()));
    let advice = "with UpdateTable or UpdateTimeToLive";
    (!parts.is_empty()).then(|| format!("a revert changes no schema; restore {} {advice}", parts.join(" and ")))
}

fn row_in(table: &Table, suffix: &[u8]) -> Bytes {
    [&table.prefix(None)[..], suffix].concat().into()
}

/// The encoded item. The encoding is canonical, so comparing bytes compares items.
fn value(row: &Option<Row>) -> Option<&Bytes> {
    row.as_ref().map(|row| &row.value)
}

fn report(table: &Table, outcome: RevertOutcome, note: &str) -> RevertedObject {
    objects::report(table.name.as_bytes(), outcome, note)
}

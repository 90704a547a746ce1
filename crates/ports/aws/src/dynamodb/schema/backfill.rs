//! Gives the existing items their new index rows and expiries, a few in each transaction.
//!
//! A step validates the items that it has read, but not the gaps between them: the writer of a new item already uses the
//! new definition.

use drover_kit::adapter::{Command, Job, Result, Txn};
use drover_types::Interval;
use futures::future::BoxFuture;

use super::Effect;
use super::change::Change;
use super::task::{Stamp, Task};
use crate::dynamodb::database::Database;
use crate::dynamodb::lease::read_table;
use crate::dynamodb::table::Table;
use crate::dynamodb::{errors, rows};

pub(super) const STEP_ITEMS: usize = 256;
/// A step takes no further item once it may have written this much.
const STEP_BYTES: usize = 1 << 20;

#[derive(Clone)]
pub(super) struct Step {
    pub name: String,
    /// The task's stamp after this node's previous step. The step stops if another node has changed it. `None` takes
    /// the task over regardless.
    pub after: Option<Stamp>,
    pub max_items: usize,
}

pub(super) enum Progress {
    More(Stamp),
    /// All items agree with this definition.
    Complete(Box<Table>),
    /// No backfill is needed, or another worker has it.
    Stopped,
}

impl Step {
    pub fn first(name: &str) -> Self {
        Self { name: name.into(), after: None, max_items: STEP_ITEMS }
    }

    pub async fn commit(&self, db: &Database) -> Result<Progress> {
        let job = Job::new(vec![rows::definition_key(&self.name)], vec![rows::task(&self.name)], self.clone());
        Ok(db.store.run_one(&db.store.attachment().background(), job).await?.output)
    }

    async fn fill(&self, txn: &mut Txn) -> Result<Progress> {
        let table = read_table(txn, &self.name).await?.filter(Table::needs_backfill);
        let task = Task::read(txn, &self.name).await?.filter(|task| self.after.is_none_or(|stamp| stamp == task.stamp));
        let (Some(table), Some(task)) = (table, task) else { return Ok(Progress::Stopped) };
        let items = Interval::prefix(table.prefix(None));
        let start = task.position.max(items.start().clone());
        let range =
            Interval::new(start.clone(), items.end().clone()).map_err(|_| errors::corrupt("backfill position"))?;
        let (page, rest) = txn.page(range, false, self.max_items).await?;
        let mut next = rest.map(|rest| rest.start().clone());
        let mut bytes = 0;
        for (key, row) in page {
            if bytes >= STEP_BYTES {
                next = Some(key);
                break;
            }
            bytes += (key.len() + row.value.len()) * (table.indexes.len() + 1);
            // The row is cached. This adds it to the read set.
            txn.get(&key).await?;
            table.backfill_item(txn, &key, &row)?;
        }
        let stamp = Task::write(txn, &self.name, next.as_ref().unwrap_or(&start))?;
        Ok(if next.is_some() { Progress::More(stamp) } else { Progress::Complete(Box::new(table)) })
    }
}

impl Command<Progress> for Step {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, Result<Progress>> {
        Box::pin(self.fill(txn))
    }
}

/// The change that ends a backfill and makes the new indexes readable. It does nothing if the schema is no longer that
/// of `filled`.
pub(super) fn completion(filled: Table) -> Change {
    Change::new(&filled.name.clone(), move |table| {
        if !table.has_schema_of(&filled) {
            return Ok(Effect::Settings);
        }
        table.end_backfill();
        Ok(Effect::Schema)
    })
}

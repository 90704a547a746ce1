//! Estimates the capacity units that DynamoDB would charge. They are only reported.

use std::collections::BTreeMap;

use serde_json::{Value as Json, json};

use super::request::choice;
use crate::dynamodb::table::{Index, Table};
use crate::dynamotypes::{Item, item_size};
use crate::{Params, Result};

const READ_UNIT_BYTES: usize = 4096;
const WRITE_UNIT_BYTES: usize = 1024;
/// The units per block of an item in a transaction.
pub(super) const TRANSACTION_RATE: f64 = 2.0;

/// The units per block of a read outside a transaction.
pub(super) fn read_rate(params: Params<'_>) -> Result<f64> {
    Ok(if params.boolean("ConsistentRead")? == Some(true) { 1.0 } else { 0.5 })
}

#[derive(Clone, Copy, PartialEq)]
enum Detail {
    None,
    Total,
    Indexes,
}

/// Adds up the capacity units of one request. Does no work unless the client has asked for them.
#[derive(Clone)]
pub(super) struct Meter {
    detail: Detail,
    /// In order of first use.
    tables: Vec<Usage>,
}

#[derive(Clone, Default)]
struct Usage {
    table: String,
    items: f64,
    /// The units of each index, keyed by its kind (such as `GlobalSecondaryIndexes`) and its name.
    indexes: BTreeMap<(&'static str, String), f64>,
}

impl Meter {
    pub fn new(params: Params<'_>) -> Result<Self> {
        // Item collections have no size limit, so there is nothing to report.
        choice(params, "ReturnItemCollectionMetrics", &[("SIZE", ()), ("NONE", ())])?;
        let details = [("INDEXES", Detail::Indexes), ("TOTAL", Detail::Total), ("NONE", Detail::None)];
        let detail = choice(params, "ReturnConsumedCapacity", &details)?.unwrap_or(Detail::None);
        Ok(Self { detail, tables: Vec::new() })
    }

    pub fn read(&mut self, table: &Table, index: Option<&Index>, bytes: usize, rate: f64) {
        if self.detail != Detail::None {
            self.add(table, index, blocks(bytes, READ_UNIT_BYTES) * rate);
        }
    }

    pub fn write(&mut self, table: &Table, old: Option<&Item>, new: Option<&Item>, rate: f64) {
        if self.detail == Detail::None {
            return;
        }
        let units = |item: Option<&Item>| item.map_or(0.0, |item| blocks(item_size(item), WRITE_UNIT_BYTES));
        self.add(table, None, units(old).max(units(new)).max(1.0) * rate);
        for index in &table.indexes {
            let entry = |item: &Item| {
                let mut projection = item.clone();
                projection.retain(|name, _| table.projects(index, name));
                Some((table.row(Some(index), item)?, projection))
            };
            let [(old_row, before), (new_row, after)] = [old, new].map(|item| item.and_then(entry).unzip());
            if before != after {
                let before = units(before.as_ref());
                let after = units(after.as_ref());
                self.add(table, Some(index), if old_row == new_row { before.max(after) } else { before + after });
            }
        }
    }

    /// `ConsumedCapacity` of an operation on one table.
    pub fn single(&self) -> Option<Json> {
        self.list(None)?.pop()
    }

    /// `ConsumedCapacity` of an operation on several tables. A transaction repeats each figure under an `alias`.
    pub fn list(&self, alias: Option<&str>) -> Option<Vec<Json>> {
        let figure = |units: f64| Json::from_iter(alias.into_iter().chain(["CapacityUnits"]).map(|name| (name, units)));
        let describe = |usage: &Usage| {
            let mut json = figure(usage.items + usage.indexes.values().sum::<f64>());
            json["TableName"] = json!(usage.table);
            if self.detail == Detail::Indexes {
                json["Table"] = figure(usage.items);
                usage.indexes.iter().for_each(|((kind, name), units)| json[kind][name] = figure(*units));
            }
            json
        };
        (self.detail != Detail::None).then(|| self.tables.iter().map(describe).collect())
    }

    fn add(&mut self, table: &Table, index: Option<&Index>, units: f64) {
        let position = self.tables.iter().position(|usage| usage.table == table.name).unwrap_or_else(|| {
            self.tables.push(Usage { table: table.name.clone(), ..Usage::default() });
            self.tables.len() - 1
        });
        let usage = &mut self.tables[position];
        match index {
            None => usage.items += units,
            Some(index) => {
                let kind = if index.is_global { "GlobalSecondaryIndexes" } else { "LocalSecondaryIndexes" };
                *usage.indexes.entry((kind, index.name.clone())).or_default() += units;
            }
        }
    }
}

fn blocks(bytes: usize, block_bytes: usize) -> f64 {
    bytes.div_ceil(block_bytes).max(1) as f64
}

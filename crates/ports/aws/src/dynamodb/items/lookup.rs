//! Reads of items by their keys.

use std::sync::Arc;

use bytes::Bytes;
use drover_kit::adapter::{Command, Done, Row, Txn};
use futures::future::BoxFuture;

use super::capacity::Meter;
use super::key::row_of_key;
use super::request;
use super::response::{Text, bytes_of, projected};
use crate::dynamodb::database::{Access, Database};
use crate::dynamodb::lease::Lease;
use crate::dynamodb::write::item_of;
use crate::dynamotypes::{Projection, item_size};
use crate::{Call, Params, Result};

/// A read of one item.
pub(super) struct Lookup {
    pub table: Lease,
    pub row: Bytes,
    pub projection: Option<Arc<Projection>>,
    /// Capacity units per block.
    pub rate: f64,
}

impl Lookup {
    pub async fn parse(db: &Database, call: &Call, params: Params<'_>, rate: f64) -> Result<Self> {
        let key = request::item(params, "Key")?;
        let projection = request::projection(params)?.map(Arc::new);
        let table = db.table(call, params.required_string("TableName")?, Access::Read).await?;
        Ok(Self { row: row_of_key(&table, &key)?, table, projection, rate })
    }

    /// Returns the projected item as JSON, and the size of the whole item.
    pub fn render(&self, row: Option<Row>) -> drover_kit::adapter::Result<(Option<Text>, usize)> {
        let Some(item) = row.as_ref().map(item_of).transpose()? else { return Ok((None, 0)) };
        Ok((Some(projected(&item, self.projection.as_deref())), item_size(&item)))
    }
}

/// Reads items from one snapshot, in order, and stops before the first that exceeds a limit.
pub(super) struct Lookups {
    pub lookups: Vec<Lookup>,
    pub meter: Meter,
    pub max_item_bytes: usize,
    pub max_json_bytes: usize,
}

/// The result of each lookup that ran.
type Found = (Vec<Option<Text>>, Meter);

impl Lookups {
    pub async fn submit(self, db: &Database, call: &Call) -> Result<Done<Found>> {
        let (leases, rows): (Vec<_>, _) = self.lookups.iter().map(|one| (one.table.clone(), one.row.clone())).unzip();
        db.run(call, &leases, rows, Vec::new(), self).await
    }
}

impl Command<Found> for Lookups {
    fn run<'a>(&'a self, txn: &'a mut Txn) -> BoxFuture<'a, drover_kit::adapter::Result<Found>> {
        Box::pin(async move {
            let mut items = Vec::new();
            let mut meter = self.meter.clone();
            let mut item_bytes = 0;
            let mut json_bytes = 0;
            for lookup in &self.lookups {
                let savepoint = txn.savepoint();
                let (item, bytes) = lookup.render(txn.get(&lookup.row).await?)?;
                txn.release(savepoint);
                item_bytes += bytes;
                json_bytes += bytes_of(item.as_ref());
                // Always return the first item. Its JSON alone can exceed the limit, and the client would then retry it
                // forever.
                if !items.is_empty() && (item_bytes > self.max_item_bytes || json_bytes > self.max_json_bytes) {
                    break;
                }
                txn.hold(bytes_of(item.as_ref()))?;
                meter.read(&lookup.table, None, bytes, lookup.rate);
                items.push(item);
            }
            Ok((items, meter))
        })
    }
}

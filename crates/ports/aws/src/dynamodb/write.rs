//! Writes an item together with its index rows. All of them have the same expiry.

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use drover_kit::adapter::{Result, Row, Txn};
use drover_types::{PhysicalMs, Timestamp};

use crate::Error;
use crate::dynamodb::errors::{corrupt, invalid};
use crate::dynamodb::rows::{MAX_PARTITION_KEY_BYTES, MAX_SORT_KEY_BYTES};
use crate::dynamodb::table::{Index, KeyAttribute, Table};
use crate::dynamotypes::{Item, Value, decode_item, encode_item};

/// As in DynamoDB, an item whose TTL is more than five years in the past does not expire.
const MAX_OVERDUE_MS: u64 = 1826 * 86_400_000;

/// Decodes an item, or its projection in an index.
pub(crate) fn item_of(row: &Row) -> Result<Item> {
    decode_item(&row.value).map_err(|_| corrupt("item"))
}

impl Table {
    /// Refuses an item with an invalid index key. An item that predates the index may already have one, so an update
    /// passes the `old` item, and an index key that it leaves unchanged is not checked.
    pub fn check_index_keys(&self, old: Option<&Item>, new: &Item) -> crate::Result<()> {
        let is_kept = |key: &KeyAttribute| old.is_some_and(|old| old.get(&key.name) == new.get(&key.name));
        let bytes = |part: &[KeyAttribute]| -> usize {
            part.iter().filter_map(|key| new.get(&key.name)).map(Value::size).sum()
        };
        for index in self.indexes.iter().filter(|index| !index.key.attributes().all(is_kept)) {
            for (key, value) in index.key.attributes().filter_map(|key| Some((key, new.get(&key.name)?))) {
                check_index_key(&index.name, key, value, old.is_some())?;
            }
            check_key_sizes(bytes(&index.key.partition), bytes(&index.key.sort))?;
        }
        Ok(())
    }

    /// Puts or deletes the item at `row`. If the table has indexes, `old` must come from a validated read.
    pub fn write_item(&self, txn: &mut Txn, row: &Bytes, old: Option<&Item>, new: Option<&Item>) -> Result<()> {
        let [old_expiry, expiry] = [old, new].map(|item| self.expiry(item?, txn.now()));
        // During a backfill, the stored rows may differ from those that `old` implies.
        let rewrites_all = old_expiry != expiry || self.needs_backfill();
        for index in &self.indexes {
            let [before, after] = [old, new].map(|item| self.index_entry(index, item?));
            if before == after && !rewrites_all {
                continue;
            }
            if let Some((key, _)) = before.filter(|_| guards::on(Guard::IndexFollowsItem)) {
                txn.delete(key)?;
            }
            if let Some((key, value)) = after {
                txn.put(key, value, expiry)?;
            }
        }
        match new {
            Some(item) => txn.put(row.clone(), encode_item(item).into(), expiry),
            None => txn.delete(row.clone()),
        }
    }

    /// Gives a stored item its missing index rows and its current expiry.
    pub fn backfill_item(&self, txn: &mut Txn, key: &Bytes, row: &Row) -> Result<()> {
        let item = item_of(row)?;
        if self.expiry(&item, txn.now()) != row.expire_at {
            return self.write_item(txn, key, None, Some(&item));
        }
        let indexes = self.indexes.iter().filter(|index| index.is_backfilling);
        let mut entries = indexes.filter_map(|index| self.index_entry(index, &item));
        entries.try_for_each(|(key, value)| txn.put(key, value, row.expire_at))
    }

    /// When an item that is written at `now` expires. That may be in the past.
    pub fn expiry(&self, item: &Item, now: Timestamp) -> Option<Timestamp> {
        let Value::N(seconds) = item.get(self.ttl.attribute.as_ref()?)? else { return None };
        let time = PhysicalMs::new(u64::try_from(seconds.floor_i64()?).ok()?.checked_mul(1000)?).ok()?;
        let expiry = Timestamp::new(time, 0);
        let is_storable = drover_wire::checked_put(Bytes::new(), None, Some(expiry)).is_ok();
        (is_storable && time >= now.physical().saturating_sub_ms(MAX_OVERDUE_MS)).then_some(expiry)
    }

    fn index_entry(&self, index: &Index, item: &Item) -> Option<(Bytes, Bytes)> {
        let key = self.row(Some(index), item)?;
        if index.included.is_none() {
            return Some((key, encode_item(item).into()));
        }
        let projected = item.iter().filter(|(name, _)| self.projects(index, name));
        Some((key, encode_item(&projected.map(|(name, value)| (name.clone(), value.clone())).collect()).into()))
    }
}

pub(crate) fn check_key_sizes(partition_bytes: usize, sort_bytes: usize) -> crate::Result<()> {
    if partition_bytes > MAX_PARTITION_KEY_BYTES {
        // DynamoDB's message lacks the space too.
        return Err(invalid("Size of hashkey has exceeded the maximum size limit of2048 bytes"));
    }
    if sort_bytes > MAX_SORT_KEY_BYTES {
        return Err(invalid("Aggregated size of all range keys has exceeded the size limit of 1024 bytes"));
    }
    Ok(())
}

fn check_index_key(index: &str, key: &KeyAttribute, value: &Value, is_update: bool) -> crate::Result<()> {
    let KeyAttribute { name, type_name } = key;
    let actual = value.type_name();
    if actual != type_name {
        return Err(invalid(format_args!(
            "Type mismatch for Index Key {name} Expected: {type_name} Actual: {actual} IndexName: {index}"
        )));
    }
    if value.size() > 0 {
        return Ok(());
    }
    let kind = if actual == "S" { "string" } else { "binary" };
    let rule = format!("The AttributeValue for a key attribute cannot contain an empty {kind} value.");
    let detail = match is_update {
        true => format!(
            "The update expression attempted to update a secondary index key to a value that is not supported. {rule}"
        ),
        false => format!(
            "A value specified for a secondary index key is not supported. {rule} IndexName: {index}, IndexKey: {name}"
        ),
    };
    Err(Error::validation(format!("One or more parameter values are not valid. {detail}")))
}

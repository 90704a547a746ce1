//! Lists, reads and reverts tables for `drover objects`, `drover revert` and the console. A table is an object, and its
//! items are the entries.

mod revert;

use bytes::Bytes;
use drover_kit::adapter::{Row, Txn};
use drover_kit::objects::{
    Object, ObjectEntry, PAGE_BYTES, Page, Result, Revert, RevertedObject, Snapshot, View, attribute, resume, scan,
};
use drover_types::{Error, Interval, Reason};
use futures::future::BoxFuture;
use serde_json::{Map, Value, json};

use crate::dynamodb::lease::read_table;
use crate::dynamodb::table::{KeyAttribute, Table};
use crate::dynamodb::write::item_of;
use crate::dynamodb::{names, rows};
use crate::dynamotypes::item_from_json;

/// The most tables in one page of a listing. It is low because each takes two requests.
const PAGE_NAMES: usize = 128;

/// The view of a DynamoDB keyspace.
pub fn view() -> &'static dyn View {
    &Tables
}

struct Tables;

impl View for Tables {
    fn list<'a>(&'a self, snapshot: &'a Snapshot, rows: Interval, limit: usize) -> BoxFuture<'a, Result<Page<Object>>> {
        Box::pin(async move {
            let mut txn = snapshot.txn();
            let mut rest = Some(rows);
            let mut objects = Vec::new();
            for _ in 0..limit.min(PAGE_NAMES) {
                let Some(range) = rest.take() else { break };
                let (name, later) = scan::first_name(&mut [&mut txn], range).await?;
                objects.extend(find(&mut txn, &name.unwrap_or_default()).await?.as_ref().map(describe));
                rest = later;
            }
            Ok((objects, rest.map(|rest| rest.start().clone())))
        })
    }

    fn read<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        item: Option<Bytes>,
        cursor: Option<Bytes>,
        limit: usize,
    ) -> BoxFuture<'a, Result<Option<(Object, Page<ObjectEntry>)>>> {
        Box::pin(async move {
            let mut txn = snapshot.txn();
            let Some(table) = find(&mut txn, &name).await? else { return Ok(None) };
            let Some(item) = item else {
                return Ok(Some((describe(&table), items(&mut txn, &table, cursor, limit).await?)));
            };
            let Some(row) = txn.peek(&item_row(&table, &item)?).await? else { return Ok(None) };
            let mut object = describe(&table);
            object.expire_at = row.expire_at.unwrap_or_default().raw();
            Ok(Some((object, (vec![entry(&table, &row)?], None))))
        })
    }

    fn history_row<'a>(
        &'a self,
        snapshot: &'a Snapshot,
        name: Bytes,
        item: Option<Bytes>,
    ) -> BoxFuture<'a, Result<Bytes>> {
        Box::pin(async move {
            let valid = valid_name(&name)?;
            match (find(&mut snapshot.txn(), &name).await?, item) {
                (_, None) => Ok(rows::definition_key(valid)),
                (Some(table), Some(item)) => item_row(&table, &item),
                (None, Some(_)) => Err(invalid(format!(
                    "table {valid} does not exist; for an item of a deleted table, give a time before the deletion"
                ))),
            }
        })
    }

    fn revert<'a>(&'a self, revert: &'a Revert, cursor: Option<Bytes>) -> BoxFuture<'a, Result<Page<RevertedObject>>> {
        Box::pin(revert::step(revert, cursor))
    }

    fn has_items(&self) -> bool {
        true
    }
}

fn invalid(message: String) -> Error {
    Error::definite(Reason::InvalidArgument, message)
}

fn valid_name(name: &[u8]) -> Result<&str> {
    str::from_utf8(name).ok().filter(|name| names::check_name(name, "").is_ok()).ok_or_else(|| {
        let name = String::from_utf8_lossy(name);
        invalid(format!("{name:.300} cannot name a table; use 3 to 255 letters, digits, `_`, `-` and `.`"))
    })
}

/// Reads the definition of a table whose items the caller may read.
async fn find(txn: &mut Txn, name: &[u8]) -> Result<Option<Table>> {
    let Ok(name) = valid_name(name) else { return Ok(None) };
    txn.check(&[rows::all_of(name)], &[]).await?;
    read_table(txn, name).await
}

fn describe(table: &Table) -> Object {
    let key = |part: &[KeyAttribute]| part.first().map(|key| format!("{} ({})", key.name, key.type_name));
    let indexes: Vec<_> = table.indexes.iter().map(|index| index.name.as_str()).collect();
    let attributes = [
        ("partition_key", key(&table.key.partition)),
        ("sort_key", key(&table.key.sort)),
        ("indexes", (!indexes.is_empty()).then(|| indexes.join(", "))),
        ("ttl_attribute", table.ttl.attribute.clone()),
    ];
    let attributes = attributes.into_iter().filter_map(|(name, value)| Some(attribute(name, value?))).collect();
    Object { name: table.name.clone().into(), kind: "table".into(), attributes, ..Object::default() }
}

async fn items(txn: &mut Txn, table: &Table, cursor: Option<Bytes>, limit: usize) -> Result<Page<ObjectEntry>> {
    let range = resume(&Interval::prefix(table.prefix(None)), cursor)?;
    let (rows, rest) = txn.page(range, false, limit).await?;
    let mut entries = Vec::new();
    let mut bytes = 0;
    for (key, row) in rows {
        // Limit the page by the size of its JSON, which can be much larger than the rows.
        if bytes >= PAGE_BYTES {
            return Ok((entries, Some(key)));
        }
        let entry = entry(table, &row)?;
        bytes += entry.key.len() + entry.value.len();
        entries.push(entry);
    }
    Ok((entries, rest.map(|rest| rest.start().clone())))
}

fn entry(table: &Table, row: &Row) -> Result<ObjectEntry> {
    let value = serde_json::to_vec(&item_of(row)?).expect("all maps have string keys").into();
    Ok(ObjectEntry { key: key_of(table, row)?, value, attributes: Vec::new() })
}

/// An item's key in DynamoDB's JSON.
fn key_of(table: &Table, row: &Row) -> Result<Bytes> {
    let mut item = item_of(row)?;
    item.retain(|name, _| table.key.contains(name));
    Ok(serde_json::to_vec(&item).expect("all maps have string keys").into())
}

/// The row key for an item's key in JSON. A plain string or integer takes its type from the key schema. Other numbers
/// need DynamoDB's typed form, because parsing them as floats could round them.
fn item_row(table: &Table, key: &[u8]) -> Result<Bytes> {
    let parse = || {
        let mut given: Map<String, Value> = serde_json::from_slice(key).ok()?;
        let typed = table.key.attributes().map(|KeyAttribute { name, type_name }| {
            let value = match given.remove(name)? {
                Value::String(text) => json!({type_name: text}),
                Value::Number(number) if !number.is_f64() => json!({type_name: number.to_string()}),
                typed => typed,
            };
            Some((name.clone(), value))
        });
        let item = item_from_json(&typed.collect::<Option<Value>>()?).ok()?;
        table.row(None, &item).filter(|_| given.is_empty())
    };
    // Bound the input before parsing it. The longest valid key fits even if every byte is escaped.
    (key.len() <= 32 << 10).then(parse).flatten().ok_or_else(|| {
        let form: Value = table.key.attributes().map(|key| (&key.name, json!({&key.type_name: "..."}))).collect();
        invalid(format!("the item's key does not fit table {}; write it like {form}", table.name))
    })
}

//! `Query` and `Scan`. Each selects one interval of rows, and reads a page of it.

use std::time::Duration;

use drover_types::{End, Interval};

use super::bulky;
use super::capacity::{Meter, read_rate};
use super::cursor::Order;
use super::expressions::Expressions;
use super::key::check_not_empty;
use super::page::PageRead;
use super::request::integer;
use super::selection::Selection;
use crate::dynamodb::database::{Access, Database};
use crate::dynamodb::errors::invalid;
use crate::dynamodb::lease::Lease;
use crate::dynamodb::names::check_name;
use crate::dynamodb::table::{Index, Table};
use crate::dynamodb::write::check_key_sizes;
use crate::dynamotypes::{KeyCondition, Value, item_from_json};
use crate::{Call, Error, Params, Reply, Result};

const MAX_SEGMENTS: u32 = 1_000_000;
/// Decoded values take at most about this many times the memory of their text.
const DECODED_FACTOR: usize = 64;
const OUTSIDE_QUERY: &str = "The provided starting key is outside query boundaries based on provided conditions";
const OUTSIDE_SEGMENT: &str = "The provided starting key is invalid: it belongs to a different Segment";

pub(crate) async fn read_page(db: &Database, call: &Call, parse: fn(Params<'_>) -> Result<Search>) -> Result<Reply> {
    // Charge for the decoded expression values, which a filter keeps for the whole read. The port has charged only for
    // their text.
    let memory = call.session.memory();
    let text_bytes = bulky::text_bytes(call.params());
    let decoded_bytes = (text_bytes > 0).then(|| (DECODED_FACTOR * text_bytes).min(memory.request_capacity() / 2));
    let _charge = decoded_bytes.map(|bytes| memory.receive(bytes)).transpose()?;
    let search = parse(call.params())?;
    let table = db.table(call, call.params().required_string("TableName")?, Access::Read).await?;
    let read = search.plan(call.params(), table.clone(), db.store.attachment().default_timeout() / 4)?;
    Ok(db.run(call, &[table], Vec::new(), Vec::new(), read).await?.output)
}

/// A parsed `Query` or `Scan`, before its table is looked up.
pub(crate) struct Search {
    scope: Scope,
    selection: Selection,
    reverse: bool,
}

enum Scope {
    Partition(KeyCondition),
    Segment { segment: u32, total: u32 },
}

impl Search {
    pub fn query(params: Params<'_>) -> Result<Self> {
        let mut expressions = Expressions::of(params)?;
        let selection = Selection::parse(params, &mut expressions, "QueryFilter")?;
        let scope = Scope::Partition(expressions.key_condition()?);
        expressions.finish()?;
        Ok(Self { scope, selection, reverse: params.boolean("ScanIndexForward")? == Some(false) })
    }

    pub fn scan(params: Params<'_>) -> Result<Self> {
        let mut expressions = Expressions::of(params)?;
        let selection = Selection::parse(params, &mut expressions, "ScanFilter")?;
        expressions.finish()?;
        let segment = integer(params, "Segment", 0..=MAX_SEGMENTS - 1)?;
        let scope = match (segment, integer(params, "TotalSegments", 1..=MAX_SEGMENTS)?) {
            (None, None) => Ok(Scope::Segment { segment: 0, total: 1 }),
            (Some(segment), Some(total)) if segment < total => Ok(Scope::Segment { segment, total }),
            (Some(_), Some(_)) => {
                Err("The Segment parameter is zero-based and must be less than parameter TotalSegments")
            }
            (Some(_), None) => Err("The TotalSegments parameter is required but was not present in the request when \
                                    Segment parameter is present"),
            (None, Some(_)) => Err("The Segment parameter is required but was not present in the request when \
                                    parameter TotalSegments is present"),
        };
        Ok(Self { scope: scope.map_err(Error::validation)?, selection, reverse: false })
    }

    pub(super) fn plan(self, params: Params<'_>, table: Lease, max_time: Duration) -> Result<PageRead> {
        let Self { scope, selection, reverse } = self;
        let index = readable_index(params, &table)?;
        let (mut range, outside) = match scope {
            Scope::Partition(condition) => {
                check_filter(&table, index, &selection)?;
                (partition_rows(&table, index, &condition)?, OUTSIDE_QUERY)
            }
            Scope::Segment { segment, total } => {
                (Some(segment_rows(table.prefix(index), segment, total)), OUTSIDE_SEGMENT)
            }
        };
        if let Some(cursor) = params.get("ExclusiveStartKey") {
            let whole = range.ok_or_else(|| Error::validation(outside))?;
            let cursor = item_from_json(cursor)?;
            range = Order { table: &table, index, reverse }.resume(&whole, &cursor, outside)?;
        }
        Ok(PageRead {
            limit: integer(params, "Limit", 1..=u32::MAX)?.unwrap_or(u32::MAX) as usize,
            fetches: index.map_or(Ok(false), |index| selection.needs_fetch(&table, index))?,
            meter: Meter::new(params)?,
            rate: read_rate(params)?,
            index: index.cloned(),
            table,
            range,
            reverse,
            selection,
            max_time,
        })
    }
}

fn readable_index<'a>(params: Params<'_>, table: &'a Table) -> Result<Option<&'a Index>> {
    let Some(name) = params.string("IndexName")? else { return Ok(None) };
    let message = match table.index(check_name(name, "indexName")?) {
        None => format!("The table does not have the specified index: {name}"),
        Some(index) if index.is_backfilling => format!("Cannot read from backfilling global secondary index: {name}"),
        // Drover's indexes are consistent, but DynamoDB refuses this flag. Do the same, so that programs stay portable.
        Some(index) if index.is_global && params.boolean("ConsistentRead")? == Some(true) => {
            "Consistent reads are not supported on global secondary indexes".into()
        }
        index => return Ok(index),
    };
    Err(Error::validation(message))
}

fn check_filter(table: &Table, index: Option<&Index>, selection: &Selection) -> Result<()> {
    let mut tested = selection.filter.iter().flat_map(|filter| filter.attributes());
    let Some(key) = tested.find(|name| table.schema(index).contains(name)) else { return Ok(()) };
    Err(Error::validation(format!(
        "Filter Expression can only contain non-primary key attributes: Primary key attribute: {key}"
    )))
}

/// The rows that match a key condition. `None` if no key can.
fn partition_rows(table: &Table, index: Option<&Index>, condition: &KeyCondition) -> Result<Option<Interval>> {
    let schema = table.schema(index);
    let [partition, sort] =
        [&schema.partition, &schema.sort].map(|part| Vec::from_iter(part.iter().map(|key| &*key.name)));
    let query = condition.resolve(&partition, &sort)?;
    let bounds =
        schema.sort.iter().zip(&query.sort).flat_map(|(key, test)| test.values().map(move |value| (key, value)));
    for (key, value) in schema.partition.iter().zip(&query.partition).chain(bounds) {
        if value.type_name() != key.type_name {
            return Err(invalid("Condition parameter type does not match schema type"));
        }
        check_not_empty(&key.name, value)?;
    }
    let sort_bytes = query.sort.iter().filter_map(|test| test.values().map(Value::size).max()).sum();
    check_key_sizes(query.partition.iter().map(Value::size).sum(), sort_bytes)?;
    let prefix = table.partition_prefix(index, &query.partition).expect("the values have the types of keys");
    let (start, end) = query.bounds(&prefix)?;
    Ok(Interval::new(start, End::Key(end.into())).ok())
}

/// The rows of one segment of a parallel scan: an equal share of the partition hashes under `prefix`.
fn segment_rows(prefix: Vec<u8>, segment: u32, total: u32) -> Interval {
    let start_of =
        |segment: u32| [&prefix[..], &(u64::MAX / u64::from(total) * u64::from(segment)).to_be_bytes()].concat();
    let end = match segment + 1 {
        next if next < total => End::Key(start_of(next).into()),
        _ => Interval::prefix(prefix.clone()).end().clone(),
    };
    Interval::new(start_of(segment), end).expect("there are more hashes than segments")
}

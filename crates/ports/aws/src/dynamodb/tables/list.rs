//! `ListTables`. It reads each table's first row, which is its definition, and seeks past the table's other rows.

use drover_kit::adapter::{Job, Txn};
use drover_types::{End, Interval, memcomparable};
use serde_json::json;

use crate::dynamodb::database::Database;
use crate::dynamodb::items::integer;
use crate::dynamodb::names::check_name;
use crate::dynamodb::rows;
use crate::{Call, Reply, Result};

const MAX_NAMES: u32 = 100;

pub(crate) async fn list_tables(db: &Database, call: &Call) -> Result<Reply> {
    let limit = integer(call.params(), "Limit", 1..=MAX_NAMES)?.unwrap_or(MAX_NAMES) as usize;
    let start = call.params().string("ExclusiveStartTableName")?;
    let start = start.map_or(Ok(""), |name| check_name(name, "exclusiveStartTableName"))?;
    let rights = call.session.caller().refreshed_permissions().await?;
    let keyspace = db.store.attachment().id();
    let range = after(&rows::definition_key(start));
    let job = Job::from_fn(Vec::new(), Vec::new(), move |txn| {
        let rights = rights.clone();
        let mut rest = range.clone();
        let mut names = Vec::new();
        Box::pin(async move {
            while let Some(range) = rest.take().filter(|_| names.len() <= limit) {
                let (name, next) = first_table(txn, range).await?;
                let grants = rights.keys.of(keyspace);
                let is_visible = |rows| grants.read.covers(&rows) || grants.write.covers(&rows);
                names.extend(name.filter(|name| is_visible(rows::all_of(name))));
                rest = next;
            }
            Ok(names)
        })
    });
    let names: Vec<String> = db.store.run_one(&db.store.attachment().background(), job).await?.output;
    Ok(Reply::from(match names.len() > limit {
        true => json!({"TableNames": names[..limit], "LastEvaluatedTableName": names[limit - 1]}),
        false => json!({"TableNames": names}),
    }))
}

/// The name of the table whose definition is the first row of `range`, if any, and where to look next.
async fn first_table(
    txn: &mut Txn,
    range: Interval,
) -> drover_kit::adapter::Result<(Option<String>, Option<Interval>)> {
    let savepoint = txn.savepoint();
    let (page, rest) = txn.page(range, false, 1).await?;
    txn.release(savepoint);
    let decode = |key: &[u8]| memcomparable::decode(key).ok();
    let name = page.first().and_then(|(key, _)| decode(key).filter(|(_, length)| *length == key.len()));
    let rest = rest.and_then(|rest| match decode(rest.start()) {
        Some((_, length)) if length < rest.start().len() => after(&rest.start()[..length]),
        _ => Some(rest),
    });
    Ok((name.map(|(name, _)| String::from_utf8_lossy(&name).into()), rest))
}

/// The keys after all that start with `prefix`.
fn after(prefix: &[u8]) -> Option<Interval> {
    Interval::new(Interval::prefix(prefix.to_vec()).end().as_key()?.clone(), End::Unbounded).ok()
}

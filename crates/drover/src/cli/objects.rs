//! `drover objects`, and `drover history` of an object: a served keyspace's data as its clients know it.

use bytes::Bytes;
use drover_client::{Client, Error, Timestamp};
use drover_wire::proto::v1::{self, Object, ObjectAttribute};
use serde_json::{Map, Value};

use super::compat::time_of;
use super::notation::{RangeArgs, parse_time};
use super::{Exit, Global, Notation, Output, notice};

const PAGE: u64 = 1_000;

#[derive(Debug, clap::Subcommand)]
pub enum Command {
    /// List the keys, tables, queues or buckets that you may read
    List {
        #[command(flatten)]
        range: RangeArgs,
        #[command(flatten)]
        options: Options,
    },
    /// Print an object and its content; exit code 1 if it is absent
    Show {
        /// The name, with escapes as `list` prints it
        name: String,
        /// Only the item with this key, in DynamoDB's JSON
        #[arg(long, value_name = "KEY", value_parser = parse_item)]
        item: Option<Bytes>,
        #[command(flatten)]
        options: Options,
    },
}

#[derive(Debug, clap::Args)]
pub struct Options {
    /// Read the snapshot at this timestamp or RFC 3339 time
    #[arg(long, value_name = "TIME", value_parser = parse_time)]
    at: Option<Timestamp>,
    /// Print at most N objects or entries
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    limit: Option<u64>,
}

/// An empty key would select the whole table.
pub fn parse_item(text: &str) -> Result<Bytes, &'static str> {
    if text.is_empty() { Err(r#"expected a key such as {"id":{"S":"7"}}"#) } else { Ok(text.to_owned().into()) }
}

pub async fn run(global: &Global, command: Command, output: &mut Output) -> anyhow::Result<Exit> {
    let (Command::List { options, .. } | Command::Show { options, .. }) = &command;
    let at = options.at.map_or(0, |at| at.raw().max(1));
    let limit = options.limit.unwrap_or(u64::MAX);
    let keyspace = global.keyspace.clone().unwrap_or_default();
    match command {
        Command::List { range, .. } => {
            let names = range.interval(global.notation())?;
            let start = names.start().clone();
            let end = names.end().as_key().cloned().unwrap_or_default();
            list(global, v1::ListObjectsRequest { keyspace, start, end, at, ..Default::default() }, limit, output).await
        }
        Command::Show { name, item, .. } => {
            let name = global.notation().parse(&name)?;
            let item = item.unwrap_or_default();
            show(global, v1::ReadObjectRequest { keyspace, name, item, at, ..Default::default() }, limit, output).await
        }
    }
}

async fn list(
    global: &Global,
    mut request: v1::ListObjectsRequest,
    mut left: u64,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let client = global.connect_cluster().await?;
    loop {
        request.limit = left.min(PAGE) as u32;
        let page = client.list_objects(&request).await?;
        page.objects.iter().try_for_each(|object| print_object(global, object, output))?;
        output.flush()?;
        request.at = page.at;
        request.cursor = page.cursor;
        left = left.saturating_sub(page.objects.len() as u64);
        if left == 0 || request.cursor.is_empty() {
            return Ok(Exit::Done);
        }
    }
}

async fn show(
    global: &Global,
    mut request: v1::ReadObjectRequest,
    mut left: u64,
    output: &mut Output,
) -> anyhow::Result<Exit> {
    let client = global.connect_cluster().await?;
    let notation = global.notation();
    loop {
        request.limit = left.min(PAGE) as u32;
        let page = client.read_object(&request).await?;
        let Some(object) = page.object else {
            notice(if request.item.is_empty() { "there is no such object" } else { "there is no such item" });
            return Ok(Exit::No);
        };
        if request.cursor.is_empty() {
            print_object(global, &object, output)?;
        }
        for entry in &page.entries {
            if global.json {
                let mut fields = notation.entry_json(&entry.key, Some(&entry.value));
                fields.extend([attributes_json(&entry.attributes)]);
                output.json(&fields)?;
            } else {
                let [key, value] = [&entry.key, &entry.value].map(|bytes| notation.format(bytes));
                output.line(&format!("{key}\t{value}{}", attributes_text(&entry.attributes)))?;
            }
        }
        request.at = page.at;
        request.cursor = page.cursor;
        left = left.saturating_sub(page.entries.len() as u64);
        if left == 0 || request.cursor.is_empty() {
            return Ok(Exit::Done);
        }
    }
}

fn print_object(global: &Global, object: &Object, output: &mut Output) -> std::io::Result<()> {
    if global.json {
        let mut fields = json(object);
        global.notation().add_json(&mut fields, "name", &object.name);
        return output.json(&fields);
    }
    let expiry = expiry(object).map(|at| format!("\texpires={}", time_of(at)));
    output.line(&format!("{}\t{}{}", global.notation().format(&object.name), text(object), expiry.unwrap_or_default()))
}

pub fn expiry(object: &Object) -> Option<Timestamp> {
    (object.expire_at != 0).then(|| Timestamp::from_raw(object.expire_at))
}

/// The kind, the length and the attributes.
pub fn text(object: &Object) -> String {
    let length = object.length.map(|length| format!("\tlength={length}")).unwrap_or_default();
    format!("{}{length}{}", object.kind, attributes_text(&object.attributes))
}

/// All fields but the name.
pub fn json(object: &Object) -> Map<String, Value> {
    let mut fields = Map::from_iter([attributes_json(&object.attributes)]);
    fields.insert("kind".to_owned(), object.kind.as_str().into());
    fields.insert("length".to_owned(), object.length.into());
    fields.extend(expiry(object).map(|at| ("expire_at".to_owned(), Value::from(at.to_string()))));
    fields
}

fn attributes_text(attributes: &[ObjectAttribute]) -> String {
    let escape = |text: &str| Notation::Escaped.format(text.as_bytes());
    attributes.iter().map(|one| format!("\t{}={}", escape(&one.name), escape(&one.value))).collect()
}

fn attributes_json(attributes: &[ObjectAttribute]) -> (String, Value) {
    ("attributes".to_owned(), attributes.iter().map(|one| (one.name.as_str(), one.value.as_str())).collect())
}

/// One page of an object's history, with whole values.
pub async fn history(client: &Client, request: &v1::ObjectHistoryRequest) -> Result<v1::ObjectHistoryResponse, Error> {
    let mut page = client.object_history(request).await?;
    for version in page.versions.iter_mut().filter(|_| request.item.is_empty()) {
        let length = version.object.as_ref().and_then(|object| object.length);
        let Some(value) = version.value.as_mut().filter(|start| Some(start.len() as u64) < length) else { continue };
        let keyspace = request.keyspace.clone();
        let name = request.name.clone();
        let at = version.commit_ts.max(page.oldest);
        let mut read = v1::ReadObjectRequest { keyspace, name, at, ..Default::default() };
        let mut whole = Vec::new();
        *value = loop {
            let parts = client.read_object(&read).await?;
            parts.entries.iter().for_each(|part| whole.extend_from_slice(&part.value));
            read.cursor = parts.cursor;
            if read.cursor.is_empty() {
                break whole.into();
            }
        };
    }
    Ok(page)
}

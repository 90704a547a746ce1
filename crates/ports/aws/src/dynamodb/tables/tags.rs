//! The tags of a table, which its definition holds.

use serde_json::{Value, json};

use super::{visible, writable};
use crate::dynamodb::database::Database;
use crate::dynamodb::errors::invalid;
use crate::dynamodb::names::check_length;
use crate::dynamodb::schema::{Effect, alter};
use crate::dynamodb::table::Table;
use crate::{Call, Params, Reply, Result};

const MAX_TAGS: usize = 50;
const MAX_KEY_CHARS: usize = 128;
const MAX_VALUE_CHARS: usize = 256;

pub(crate) async fn tag_resource(db: &Database, call: &Call) -> Result<Reply> {
    let name = writable(db, call, "ResourceArn").await?;
    let tags = parse(&call.params().required_objects("Tags")?)?;
    alter(db, call, name, move |table| add(table, &tags).map(|()| Effect::Settings)).await?;
    Ok(Reply::empty())
}

pub(crate) async fn untag_resource(db: &Database, call: &Call) -> Result<Reply> {
    let name = writable(db, call, "ResourceArn").await?;
    let keys = call.params().strings("TagKeys")?.ok_or_else(|| crate::Error::missing("TagKeys"))?;
    check_count(keys.len())?;
    let keys = keys.into_iter().map(|text| key(text, "tagKeys")).collect::<Result<Vec<_>>>()?;
    let remove = move |table: &mut Table| {
        table.tags.retain(|key, _| !keys.contains(key));
        Ok(Effect::Settings)
    };
    alter(db, call, name, remove).await?;
    Ok(Reply::empty())
}

/// Returns all tags in one page.
pub(crate) async fn list_tags_of_resource(db: &Database, call: &Call) -> Result<Reply> {
    let table = visible(db, call, "ResourceArn").await?;
    let tags = table.tags.iter().map(|(key, value)| json!({"Key": key, "Value": value}));
    Ok(json!({"Tags": Value::from_iter(tags)}).into())
}

pub(super) fn parse(tags: &[Params<'_>]) -> Result<Vec<(String, String)>> {
    check_count(tags.len())?;
    let parsed = tags.iter().zip(1..).map(|(tag, number)| {
        let value = tag.required_string("Value")?;
        check_length(&value, value.chars().count(), &format!("tags.{number}.member.value"), 0..=MAX_VALUE_CHARS)?;
        Ok((key(tag.required_string("Key")?, &format!("tags.{number}.member.key"))?, value.to_owned()))
    });
    parsed.collect()
}

pub(super) fn add(table: &mut Table, tags: &[(String, String)]) -> Result<()> {
    table.tags.extend(tags.iter().cloned());
    check_count(table.tags.len())
}

fn key(text: &str, path: &str) -> Result<String> {
    check_length(&text, text.chars().count(), path, 1..=MAX_KEY_CHARS).map(|()| text.into())
}

fn check_count(tags: usize) -> Result<()> {
    if tags <= MAX_TAGS { Ok(()) } else { Err(invalid(format_args!("A table can have at most {MAX_TAGS} tags"))) }
}

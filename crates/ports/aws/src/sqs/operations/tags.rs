//! The tags of a queue.

use drover_kit::adapter::Txn;
use serde_json::json;

use super::{Progress, Step, add_map};
use crate::sqs::queue::Queue;
use crate::sqs::request::Request;
use crate::sqs::rows::{self, Tags};
use crate::{Error, Result};

const MAX_TAGS: usize = 50;
const MAX_KEY_CHARS: usize = 128;
const MAX_VALUE_CHARS: usize = 256;

pub(super) async fn add(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let queue = Queue::open(txn, request.queue()?).await?;
    let tags = request.params().string_map("Tags")?.filter(|tags| !tags.is_empty());
    insert(txn, &queue, &tags.ok_or_else(|| Error::missing("Tags"))?).await?;
    Ok(Step::done())
}

pub(super) async fn remove(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let queue = Queue::open(txn, request.queue()?).await?;
    let keys = request.params().strings("TagKeys")?.filter(|keys| !keys.is_empty()).ok_or_else(invalid_key)?;
    let mut tags = read(txn, &queue).await?;
    tags.retain(|(key, _)| !keys.contains(&key.as_str()));
    write(txn, &queue, &tags)?;
    Ok(Step::done())
}

pub(super) async fn list(txn: &mut Txn, request: &Request, _: &Progress) -> Result<Step> {
    let queue = Queue::open(txn, request.queue()?).await?;
    let tags = read(txn, &queue).await?;
    let mut response = json!({});
    add_map(&mut response, "Tags", tags.into_iter().map(|(key, value)| (key, value.into())).collect());
    Ok(Step::Reply(response))
}

pub(super) async fn insert(txn: &mut Txn, queue: &Queue, added: &[(&str, &str)]) -> Result<()> {
    let mut tags = read(txn, queue).await?;
    for &(key, value) in added {
        if !(1..=MAX_KEY_CHARS).contains(&key.chars().count()) {
            return Err(invalid_key());
        }
        if value.chars().count() > MAX_VALUE_CHARS {
            return Err(Error::validation(format!(
                "Tag values must be at most {MAX_VALUE_CHARS} characters in length."
            )));
        }
        tags.retain(|(other, _)| other != key);
        tags.push((key.into(), value.into()));
        if tags.len() > MAX_TAGS {
            return Err(Error::validation(format!("Too many tags added for queue {}.", queue.name.as_str())));
        }
    }
    write(txn, queue, &tags)
}

async fn read(txn: &mut Txn, queue: &Queue) -> Result<Tags> {
    Ok(rows::read(txn, &rows::tags_key(&queue.name)).await?.unwrap_or_default())
}

fn write(txn: &mut Txn, queue: &Queue, tags: &Tags) -> Result<()> {
    txn.put(rows::tags_key(&queue.name), rows::encode(tags), None)?;
    queue.save(txn)
}

fn invalid_key() -> Error {
    Error::validation(format!("Tag keys must be between 1 and {MAX_KEY_CHARS} characters in length."))
}

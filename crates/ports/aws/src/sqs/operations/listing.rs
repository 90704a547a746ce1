//! Lists queues. The scan reads each queue's metadata row and seeks past its other rows, so its cost does not depend on
//! the messages.

use bytes::Bytes;
use drover_kit::adapter::{Txn, starting_at};
use drover_types::{End, Interval};
use serde_json::json;

use super::{Progress, Step};
use crate::Result;
use crate::sqs::error;
use crate::sqs::name::{self, Name};
use crate::sqs::queue::Queue;
use crate::sqs::request::{Request, bounded};
use crate::sqs::rows::{self, QueueMeta};

const MAX_RESULTS: u64 = 1000;
const PAGES_PER_STEP: usize = 32;

/// Selects a queue by its name and its encoded metadata.
type Filter<'a> = dyn Fn(&Name, &Bytes) -> Result<bool> + Sync + 'a;

/// A listing in progress.
#[derive(Clone)]
pub(crate) struct Listing {
    pub names: Vec<Name>,
    rest: Option<Interval>,
}

pub(super) async fn queues(txn: &mut Txn, request: &Request, progress: &Progress) -> Result<Step> {
    list(txn, request, progress, None).await
}

pub(super) async fn sources(txn: &mut Txn, request: &Request, progress: &Progress) -> Result<Step> {
    let target = Queue::open(txn, request.queue()?).await?;
    list(txn, request, progress, Some(&target.name)).await
}

/// With a `target`, lists only the queues that send their dead letters to it.
async fn list(txn: &mut Txn, request: &Request, progress: &Progress, target: Option<&Name>) -> Result<Step> {
    let page_size = bounded(request.params(), "MaxResults", 1..=MAX_RESULTS)?;
    let limit = page_size.unwrap_or(MAX_RESULTS) as usize;
    let mut listing = match progress {
        Progress::Listing(listing) => listing.clone(),
        _ => Listing::new(request)?,
    };
    let is_listed = |name: &Name, meta: &Bytes| {
        Ok((request.may_list)(name) && target.map_or(Ok(true), |target| is_source(meta, target))?)
    };
    if !listing.step(txn, limit, &is_listed).await? {
        return Ok(Step::Continue(Progress::Listing(listing)));
    }

    let mut response = json!({});
    if page_size.is_some() && listing.names.len() > limit {
        response["NextToken"] = listing.names[limit].as_str().into();
    }
    let urls = listing.names.iter().take(limit).map(|name| name.url(&request.endpoint)).collect();
    match target {
        Some(_) => response["queueUrls"] = urls,
        None if listing.names.is_empty() => {}
        None => response["QueueUrls"] = urls,
    }
    Ok(Step::Reply(response))
}

/// Whether the queue with this encoded metadata sends its dead letters to `target`.
pub(super) fn is_source(meta: &Bytes, target: &Name) -> Result<bool> {
    Ok(rows::decode::<QueueMeta>(meta)?.settings.dead_letter_queue().as_ref() == Some(target))
}

impl Listing {
    pub(super) fn all() -> Self {
        Self { names: Vec::new(), rest: Interval::new("\x01", End::Unbounded).ok() }
    }

    /// Reads some more queues, and returns whether the listing is complete. It collects one name beyond `limit`, to
    /// show whether there are more.
    pub(super) async fn step(&mut self, txn: &mut Txn, limit: usize, filter: &Filter<'_>) -> Result<bool> {
        for _ in 0..PAGES_PER_STEP {
            let Some(range) = self.rest.clone().filter(|_| self.names.len() <= limit) else { return Ok(true) };
            let (rows, rest) = txn.page(range, false, 1).await?;
            self.rest = rest.and_then(skip_to_meta);
            if let Some((key, row)) = rows.first()
                && let Some(name) = rows::name_of(key).filter(|name| rows::meta_key(name) == key)
                && filter(&name, &row.value)?
            {
                self.names.push(name);
            }
        }
        Ok(false)
    }

    fn new(request: &Request) -> Result<Self> {
        let start = match request.params().string("NextToken")? {
            None | Some("") => "\x01",
            Some(token) if Name::new(token).is_some() => token,
            Some(token) => return Err(error::invalid("NextToken", token, "It is not from an earlier response")),
        };
        let prefix = request.params().string("QueueNamePrefix")?.unwrap_or_default();
        let prefix = (prefix.len() <= name::MAX_BYTES).then(|| Interval::prefix(prefix.to_owned()));
        Ok(Self { names: Vec::new(), rest: prefix.and_then(|prefix| starting_at(&prefix, start.to_owned())) })
    }
}

/// If `range` starts after a queue's metadata row, advances it past that queue's other rows and tombstones.
fn skip_to_meta(range: Interval) -> Option<Interval> {
    match rows::name_of(range.start()).filter(|name| rows::meta_key(name) != range.start()) {
        Some(name) => Interval::new(rows::queue_range(&name).end().as_key()?.clone(), range.end().clone()).ok(),
        None => Some(range),
    }
}

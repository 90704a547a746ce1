//! Lists queues. A scan reads each head and skips the rest of its queue, so messages cost nothing.

use drover_adapter::Txn;
use drover_aws::Result;
use drover_keys::{End, Interval};
use serde_json::json;

use super::{Progress, Step};
use crate::error;
use crate::name::{self, Name};
use crate::queue::Queue;
use crate::request::{Request, bounded};
use crate::rows::{self, Head};

const MAX_RESULTS: u64 = 1000;
const PAGES_PER_STEP: usize = 32;

/// A listing in progress.
#[derive(Clone)]
pub(crate) struct Listing {
    names: Vec<Name>,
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
    let mut pages = 0..PAGES_PER_STEP;
    // One name beyond the limit shows that there is another page.
    while let Some(range) = listing.rest.clone().filter(|_| listing.names.len() <= limit) {
        if pages.next().is_none() {
            return Ok(Step::Continue(Progress::Listing(listing)));
        }
        let (rows, rest) = txn.page(range, false, 1).await?;
        listing.rest = rest.and_then(skip_to_head);
        if let Some((key, row)) = rows.first()
            && let Some(name) =
                rows::name_of(key).filter(|name| rows::head_key(name) == key && (request.may_list)(name))
            && (target.is_none() || rows::decode::<Head>(&row.value)?.settings.dead_letter_queue().as_ref() == target)
        {
            listing.names.push(name);
        }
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

impl Listing {
    fn new(request: &Request) -> Result<Self> {
        let start = match request.params().string("NextToken")? {
            None | Some("") => "\x01",
            Some(token) if Name::new(token).is_some() => token,
            Some(token) => return Err(error::invalid("NextToken", token, "It is not from an earlier response")),
        };
        let range = Interval::new(start.to_owned(), End::Unbounded).expect("the end is unbounded");
        let prefix = request.params().string("QueueNamePrefix")?.unwrap_or_default();
        let prefix = (prefix.len() <= name::MAX_BYTES).then(|| Interval::prefix(prefix.to_owned()));
        Ok(Self { names: Vec::new(), rest: prefix.and_then(|prefix| prefix.intersection(&range)) })
    }
}

/// If `range` starts behind the head of a queue, removes that queue's other rows and tombstones.
fn skip_to_head(range: Interval) -> Option<Interval> {
    match rows::name_of(range.start()).filter(|name| rows::head_key(name) != range.start()) {
        Some(name) => Interval::new(rows::queue_range(&name).end().as_key()?.clone(), range.end().clone()).ok(),
        None => Some(range),
    }
}

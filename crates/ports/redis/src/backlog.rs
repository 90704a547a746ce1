//! Samples the keys that match `redis.queues` for the metrics.
//!
//! A pattern such as `bull:*:wait` may lie among millions of other keys. Each sample therefore continues a search for a
//! bounded number of pages, and measures the queues that have been found so far.

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};

use bytes::Bytes;
use drover_config::Config;
use drover_front::{Attachment, BacklogReporter, Backlogs};
use drover_kit::adapter::Txn;
use drover_types::Interval;

use crate::commands::stream::Id;
use crate::rows::{self, Kind, Map, Span, damaged};
use crate::{Context, Db, Error, Reply, Result, dispatch, glob};

/// The most pages that one sample scans for a pattern. It stops earlier once it has `PAGE_ROWS` matches.
const SEARCH_PAGES: usize = 32;
const PAGE_ROWS: usize = 1024;
const MAX_NAME_BYTES: usize = 256;
/// Limits on computing a group's lag when `XINFO` does not know it. If the group has read fewer than `READ_ENTRIES`,
/// those are counted. Otherwise the unread ones are, in a stream of at most `COUNTED_ENTRIES`.
const READ_ENTRIES: usize = 256;
const COUNTED_ENTRIES: u64 = 1_000_000;
/// The lowest entry id that is taken for a time. Streams did not exist before 2017, so a lower id is a client's own
/// counter.
const EARLIEST_ID_MS: u64 = 1_500_000_000_000;

/// A depth, and the age of the oldest entry in milliseconds.
type Backlog = (u64, Option<u64>);

/// Reports the backlogs of one database, until the future is dropped.
pub(crate) async fn report(config: &Config, attachment: &Attachment) {
    let searches: Vec<_> = config.redis.queues.iter().map(|pattern| (pattern, None)).collect();
    let limit = if searches.is_empty() { 0 } else { config.redis.max_sampled_queues as usize };
    let Some(mut reporter) = BacklogReporter::new(attachment).filter(|_| limit > 0) else { return };
    let mut sampler = Sampler { searches, limit, names: BTreeSet::new() };
    loop {
        reporter.report(Box::pin(sampler.sample(attachment))).await;
    }
}

struct Sampler<'a> {
    /// Each pattern, and what remains of its search.
    searches: Vec<(&'a str, Option<Interval>)>,
    limit: usize,
    /// The queues found so far. It keeps one more than `limit`, to detect that the report is incomplete.
    names: BTreeSet<String>,
}

impl Sampler<'_> {
    async fn sample(&mut self, attachment: &Attachment) -> drover_kit::adapter::Result<Backlogs> {
        let session = attachment.background();
        let context = Context::default();
        let mut backlogs = Backlogs::default();
        let at = session.next_timestamp(None).await?;
        let mut failure = None;
        let past = || Txn::past(attachment, &session, at);
        for (pattern, rest) in &mut self.searches {
            match search(&mut Db::new(&mut past(), &context), pattern.as_bytes(), rest).await {
                Ok(names) => self.names.extend(names),
                Err(error) => failure = Some(error),
            }
        }
        self.names = self.names.iter().take(self.limit + 1).cloned().collect();
        for name in self.names.clone() {
            match measure(&mut Db::new(&mut past(), &context), name.as_bytes()).await {
                Ok(Some(_)) if backlogs.queues.len() == self.limit => backlogs.is_incomplete = true,
                Ok(Some(backlog)) => _ = backlogs.queues.insert(name, backlog),
                Ok(None) => _ = self.names.remove(&name),
                Err(error) => failure = Some(error),
            }
        }
        if let Some(error) = failure {
            tracing::debug!(?error, "failed to sample a queue");
            backlogs.is_incomplete = true;
        }
        Ok(backlogs)
    }
}

/// Scans some more keys for queues that match `pattern`. Starts from the beginning if the last search has finished.
async fn search(db: &mut Db<'_>, pattern: &[u8], rest: &mut Option<Interval>) -> Result<Vec<String>> {
    let mut range = rest.take().or_else(|| match glob::literal_prefix(pattern) {
        name if name == pattern => Some(Interval::point(rows::meta_key(&name))),
        prefix => Some(rows::with_prefix(&prefix)),
    });
    let mut matches = Vec::new();
    for _ in 0..SEARCH_PAGES {
        let Some(unread) = range.take_if(|_| matches.len() < PAGE_ROWS) else { break };
        let (names, later) = db.names(unread, PAGE_ROWS).await?;
        matches.extend(names.into_iter().filter(|name| name.len() <= MAX_NAME_BYTES && glob::matches(pattern, name)));
        range = later;
    }
    *rest = range;
    let kinds = db.summaries(&matches, false).await?.into_iter().map(|summary| summary?.kind);
    let queues =
        kinds.zip(matches).filter(|(kind, _)| matches!(kind, Some(Kind::List | Kind::SortedSet | Kind::Stream)));
    Ok(queues.filter_map(|(_, name)| String::from_utf8(name.into()).ok()).collect())
}

async fn measure(db: &mut Db<'_>, name: &[u8]) -> Result<Option<Backlog>> {
    let command: &[u8] = match db.meta(name).await?.map(|meta| meta.kind()) {
        Some(Kind::List) => b"LLEN",
        Some(Kind::SortedSet) => b"ZCARD",
        Some(Kind::Stream) => return measure_stream(db, name).await.map(Some),
        _ => return Ok(None),
    };
    Ok(Some((count(&call(db, &[command, name]).await?).ok_or_else(damaged)?, None)))
}

/// Measures the entries that the slowest consumer group has not acknowledged. Without groups nothing records what was
/// read, so all entries count.
async fn measure_stream(db: &mut Db<'_>, name: &[u8]) -> Result<Backlog> {
    let stream = Map::open(db, name, Kind::Stream).await?;
    let Reply::Array(groups) = call(db, &[b"XINFO", b"GROUPS", name]).await? else { return Err(damaged()) };
    if groups.is_empty() {
        return Ok((stream.len(), None));
    }
    let mut depth = 0;
    let mut waiting = Vec::new();
    for group in &groups {
        let Reply::Bulk(group_name) = field(group, "name")? else { return Err(damaged()) };
        let last = first_id(field(group, "last-delivered-id")?).ok_or_else(damaged)?;
        let unread = match count(field(group, "lag")?) {
            // The lag includes entries that were trimmed.
            Some(lag) => lag.min(stream.len()),
            None => count_after(db, &stream, &last).await?,
        };
        depth = depth.max(unread + count(field(group, "pending")?).ok_or_else(damaged)?);
        waiting.extend(stream.elements(db, &Span::new(Excluded(last), Unbounded), false, 1).await?);
        waiting.extend(first_id(&call(db, &[b"XPENDING", name, group_name, b"-", b"+", b"1"]).await?));
    }
    let Some(oldest) = waiting.iter().min() else { return Ok((depth, Some(0))) };
    let added_ms = oldest.first_chunk().copied().map(u64::from_be_bytes).filter(|ms| *ms >= EARLIEST_ID_MS);
    Ok((depth, added_ms.and_then(|ms| db.now_ms().cast_unsigned().checked_sub(ms))))
}

async fn count_after(db: &mut Db<'_>, stream: &Map, id: &Bytes) -> Result<u64> {
    match stream.elements(db, &Span::new(Unbounded, Included(id.clone())), false, READ_ENTRIES).await?.len() {
        read @ ..READ_ENTRIES => Ok(stream.len().saturating_sub(read as u64)),
        _ if stream.len() <= COUNTED_ENTRIES => stream.count(db, &Span::new(Excluded(id.clone()), Unbounded)).await,
        _ => Err(Error::fatal("the stream is too long to count")),
    }
}

async fn call(db: &mut Db<'_>, words: &[&[u8]]) -> Result<Reply> {
    let command: Vec<_> = words.iter().copied().map(Bytes::copy_from_slice).collect();
    dispatch::call(db, &command).await
}

fn field<'a>(reply: &'a Reply, name: &'static str) -> Result<&'a Reply> {
    let Reply::Map(fields) = reply else { return Err(damaged()) };
    fields.iter().find(|(key, _)| *key == Reply::bulk(name)).map(|(_, value)| value).ok_or_else(damaged)
}

fn count(reply: &Reply) -> Option<u64> {
    if let Reply::Integer(count) = reply { u64::try_from(*count).ok() } else { None }
}

/// The stored form of the id that a reply starts with.
fn first_id(reply: &Reply) -> Option<Bytes> {
    match reply {
        Reply::Array(items) => first_id(items.first()?),
        Reply::Bulk(text) => Id::parse(text).ok().map(Id::encode),
        _ => None,
    }
}

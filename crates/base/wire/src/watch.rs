//! Converts watch events, and the requests of a watching node, to and from messages.

use drover_types::watch::{EVENT_OVERHEAD_BYTES, Event, Position, SpanPage, SpanRead, Topic, WatchOp};
use drover_types::{CatalogVersion, Error, NodeId, ReadOp, ReadReply, Timestamp};

use crate::error::{error_to_status_bytes, status_bytes_to_error};
use crate::proto::v1::{self, group_request, group_response};
use crate::txn::{decode_lock, encode_lock};
use crate::{WireError, decode_range, decode_version, encode_range, encode_version};

/// The credit of a new watch.
pub const WATCH_CREDIT_BYTES: u64 = 1 << 20;

/// The credit that an event uses.
pub fn watch_event_cost(event: &v1::WatchEvent) -> u64 {
    let values: usize = event.version.iter().chain(&event.previous).map(|version| version.value.len()).sum();
    (event.key.len() + values + EVENT_OVERHEAD_BYTES) as u64
}

/// Encodes an event.
pub fn encode_watch_event(Event { position, version, previous }: Event) -> v1::WatchEvent {
    let version = version.map(encode_version);
    let previous = previous.map(encode_version);
    v1::WatchEvent { key: position.key, commit_ts: position.ts.raw(), version, previous }
}

fn decode_event(v1::WatchEvent { key, commit_ts, version, previous }: v1::WatchEvent) -> Event {
    let position = Position { ts: Timestamp::from_raw(commit_ts), key };
    Event { position, version: version.map(decode_version), previous: previous.map(decode_version) }
}

fn encode_span(span: &SpanRead) -> v1::WatchSpanRead {
    v1::WatchSpanRead {
        range: Some(encode_range(&span.interval)),
        observed_version: span.observed.0,
        topic: span.topic.0,
        from_ts: span.from.ts.raw(),
        from_key: span.from.key.clone(),
        through_ts: span.through.raw(),
        previous: span.previous,
        max_bytes: u32::try_from(span.max_bytes).unwrap_or(u32::MAX),
    }
}

pub(crate) fn encode_op(op: &WatchOp) -> group_request::Body {
    match op {
        WatchOp::Read { node, spans } => group_request::Body::WatchRead(v1::GroupWatchRead {
            node_id: node.0,
            spans: spans.iter().map(encode_span).collect(),
        }),
        WatchOp::Poll { node, term } => encode_poll(*node, *term, false),
    }
}

pub(crate) fn encode_poll(node: NodeId, term: u64, read_ahead: bool) -> group_request::Body {
    group_request::Body::WatchPoll(v1::GroupWatchPoll { node_id: node.0, term, read_ahead })
}

fn decode_span(span: v1::WatchSpanRead) -> Result<SpanRead, WireError> {
    Ok(SpanRead {
        interval: decode_range(span.range)?,
        observed: CatalogVersion(span.observed_version),
        topic: Topic(span.topic),
        from: Position { ts: Timestamp::from_raw(span.from_ts), key: span.from_key },
        through: Timestamp::from_raw(span.through_ts),
        previous: span.previous,
        max_bytes: span.max_bytes as usize,
    })
}

pub(crate) fn decode_read(read: v1::GroupWatchRead) -> Result<WatchOp, WireError> {
    let spans = read.spans.into_iter().map(decode_span);
    Ok(WatchOp::Read { node: NodeId(read.node_id), spans: spans.collect::<Result<_, WireError>>()? })
}

pub(crate) fn decode_poll(poll: v1::GroupWatchPoll) -> ReadOp {
    let node = NodeId(poll.node_id);
    let term = poll.term;
    if poll.read_ahead { ReadOp::WatchAhead { node, term } } else { ReadOp::Watch(WatchOp::Poll { node, term }) }
}

pub(crate) fn encode_pages(pages: Vec<Result<SpanPage, Error>>) -> group_response::Body {
    group_response::Body::WatchPages(v1::GroupWatchPages { pages: pages.into_iter().map(encode_page).collect() })
}

pub(crate) fn encode_hints(
    term: u64,
    hints: Vec<(Topic, Timestamp)>,
    pages: Vec<(SpanRead, SpanPage)>,
) -> group_response::Body {
    let hints = hints.into_iter().map(|(topic, at)| v1::WatchHint { topic: topic.0, commit_ts: at.raw() }).collect();
    let (spans, pages) = pages.into_iter().map(|(span, page)| (encode_span(&span), encode_page(Ok(page)))).unzip();
    group_response::Body::WatchHints(v1::GroupWatchHints { term, hints, spans, pages })
}

fn encode_page(page: Result<SpanPage, Error>) -> v1::WatchSpanPage {
    match page {
        Ok(SpanPage { events, next, next_bytes, newest }) => v1::WatchSpanPage {
            events: events.into_iter().map(encode_watch_event).collect(),
            next_ts: next.ts.raw(),
            next_key: next.key,
            next_bytes: u32::try_from(next_bytes).unwrap_or(u32::MAX),
            newest_ts: newest.raw(),
            ..Default::default()
        },
        Err(error) => {
            let lock = error.lock.as_deref().map(encode_lock);
            v1::WatchSpanPage { error: error_to_status_bytes(&error), lock, ..Default::default() }
        }
    }
}

fn decode_page(page: v1::WatchSpanPage) -> Result<Result<SpanPage, Error>, WireError> {
    if !page.error.is_empty() {
        let lock = page.lock.map(decode_lock).transpose()?.map(Box::new);
        return Ok(Err(status_bytes_to_error(&page.error).with_lock(lock)));
    }
    Ok(Ok(SpanPage {
        events: page.events.into_iter().map(decode_event).collect(),
        next: Position { ts: Timestamp::from_raw(page.next_ts), key: page.next_key },
        next_bytes: page.next_bytes as usize,
        newest: Timestamp::from_raw(page.newest_ts),
    }))
}

pub(crate) fn decode_pages(reply: v1::GroupWatchPages) -> Result<ReadReply, WireError> {
    reply.pages.into_iter().map(decode_page).collect::<Result<_, WireError>>().map(ReadReply::WatchPages)
}

pub(crate) fn decode_hints(reply: v1::GroupWatchHints) -> Result<ReadReply, WireError> {
    let hints = reply.hints.into_iter().map(|hint| (Topic(hint.topic), Timestamp::from_raw(hint.commit_ts))).collect();
    if reply.spans.len() != reply.pages.len() {
        return Err(WireError::Contradiction("the numbers of spans and pages differ"));
    }
    let mut pages = Vec::new();
    for (span, page) in reply.spans.into_iter().zip(reply.pages) {
        let page = decode_page(page)?.map_err(|_| WireError::Contradiction("a page of a poll has an error"))?;
        pages.push((decode_span(span)?, page));
    }
    Ok(ReadReply::WatchHints { term: reply.term, hints, pages })
}

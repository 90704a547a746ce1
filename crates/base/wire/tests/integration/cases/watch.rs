//! Watches.

use drover_types::watch::{Event, Position, SpanPage, SpanRead, Topic, WatchOp};
use drover_types::{CatalogVersion, Interval, NodeId, ReadOp, ReadReply, Timestamp, Versioned};
use drover_wire::proto::v1::WatchResponse;
use drover_wire::{GroupOp, GroupReply, encode_watch_event, watch_event_cost};

use super::group::{answer, call};
use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let ts = Timestamp::from_raw;
    let node = NodeId(3);
    let topic = Topic(4);
    let position = || Position { ts: ts(5), key: "k".into() };
    let version = |at| Some(Versioned { value: "v".into(), commit_ts: ts(at), expire_at: Some(ts(9)) });
    let event = || Event { position: position(), version: version(5), previous: version(2) };
    let events = vec![encode_watch_event(event())];
    assert_eq!((watch_event_cost(&events[0]), event().bytes()), (99, 99));
    let interval = Interval::point("k");
    let observed = CatalogVersion(2);
    let span = SpanRead { interval, observed, topic, from: position(), through: ts(6), previous: true, max_bytes: 7 };
    let page = SpanPage { events: vec![event()], next: position(), next_bytes: 8, newest: ts(9) };
    let locked = super::txn::locked("m");
    let op = |op| GroupOp::Read { op: ReadOp::Watch(op), observed_version: None };
    let hints = |pages| Ok(GroupReply::Read(ReadReply::WatchHints { term: 2, hints: vec![(topic, ts(5))], pages }));
    let poll_ahead = GroupOp::Read { op: ReadOp::WatchAhead { node, term: 2 }, observed_version: None };
    vec![
        call("GroupRequest/watch_poll ahead", poll_ahead),
        answer("GroupResponse/watch_hints ahead", hints(vec![(span.clone(), page.clone())])),
        case("WatchResponse/all", WatchResponse { id: 1, events, resolved_ts: 4, fragment: true, error: "e".into() }),
        call("GroupRequest/watch_read", op(WatchOp::Read { node, spans: vec![span] })),
        call("GroupRequest/watch_poll", op(WatchOp::Poll { node, term: 2 })),
        answer("GroupResponse/watch_pages", Ok(GroupReply::Read(ReadReply::WatchPages(vec![Ok(page), Err(locked)])))),
        answer("GroupResponse/watch_hints", hints(Vec::new())),
    ]
}

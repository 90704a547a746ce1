//! Watches.

use drover_types::watch::{Event, Position, SpanPage, SpanRead, Topic, WatchOp, WatchReply};
use drover_types::{CatalogVersion, Error, Interval, NodeId, ReadOp, ReadReply, Reason, Timestamp, Versioned};
use drover_wire::proto::v1::watch_create::Keys;
use drover_wire::proto::v1::watch_request::Op;
use drover_wire::proto::v1::{KeyRange, Unit, WatchCreate, WatchRequest, WatchResponse};
use drover_wire::{GroupOp, GroupReply, encode_watch_event, watch_event_cost};

use super::group::{answer, call};
use super::{Case, case, key_roles};

pub fn cases() -> Vec<Case> {
    let (ts, node, topic) = (Timestamp::from_raw, NodeId(3), Topic(4));
    let position = || Position { ts: ts(5), key: "k".into() };
    let version = |at| Some(Versioned { value: "v".into(), commit_ts: ts(at), expire_at: Some(ts(9)) });
    let event = || Event { position: position(), version: version(5), previous: version(2) };
    let events = vec![encode_watch_event(event())];
    assert_eq!((watch_event_cost(&events[0]), event().bytes()), (99, 99));
    let request = |op| WatchRequest { id: 1, op: Some(op) };
    let create = |keys| WatchCreate { keys: Some(keys), after_ts: 2, previous: true, progress_ms: 100, keyspace_id: 7 };
    let range = Keys::Range(KeyRange { start: "a".into(), end: Some("b".into()) });
    let (interval, observed) = (Interval::point("k"), CatalogVersion(2));
    let span = SpanRead { interval, observed, topic, from: position(), through: ts(6), previous: true, max_bytes: 7 };
    let page = SpanPage { events: vec![event()], next: position(), next_bytes: 8, newest: ts(9) };
    let locked = Error { lock: Some(Box::new(super::txn::lock())), ..Error::definite(Reason::Locked, "m") };
    let op = |op| GroupOp::Read { op: ReadOp::Watch(op), observed_version: None };
    let reply = |reply| Ok(GroupReply::Read(ReadReply::Watch(reply)));
    let poll = drover_types::ReadOp::WatchAhead { node, term: 2 };
    let (hints, pages) = (vec![(topic, ts(5))], vec![(span.clone(), page.clone())]);
    let ahead = drover_types::ReadReply::WatchHints { term: 2, hints, pages };
    vec![
        key_roles::call(
            "GroupRequest/watch_poll ahead",
            drover_wire::GroupOp::Read { op: poll, observed_version: None },
        ),
        key_roles::answer("GroupResponse/watch_hints ahead", drover_wire::GroupReply::Read(ahead)),
        case("WatchRequest/create", request(Op::Create(create(range)))),
        case("WatchRequest/cancel", request(Op::Cancel(Unit {}))),
        case("WatchRequest/progress", request(Op::Progress(Unit {}))),
        case("WatchRequest/credit", request(Op::CreditBytes(300))),
        case("WatchCreate/key", create(Keys::Key("k".into()))),
        case("WatchCreate/prefix", create(Keys::Prefix("".into()))),
        case("WatchResponse/all", WatchResponse { id: 1, events, resolved_ts: 4, fragment: true, error: "e".into() }),
        call("GroupRequest/watch_read", op(WatchOp::Read { node, spans: vec![span] })),
        call("GroupRequest/watch_poll", op(WatchOp::Poll { node, term: 2 })),
        answer("GroupResponse/watch_pages", reply(WatchReply::Pages(vec![Ok(page), Err(locked)]))),
        answer("GroupResponse/watch_hints", reply(WatchReply::Hints { term: 2, hints: vec![(topic, ts(5))] })),
    ]
}

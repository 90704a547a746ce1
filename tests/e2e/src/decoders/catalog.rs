//! Decoders for the catalog's storage and wire formats.

use bytes::Bytes;
use drover_catalog::keyspace::{Keyspace, KeyspaceState, Keyspaces};
use drover_catalog::{
    CatalogCommand, CatalogCommandKind, CatalogReply, CatalogRow, GroupDescriptor, RequestId, Route, RouteDelta,
    RouteMap, RouteState, Split,
};
use drover_fsm::codec;
use drover_types::{CatalogVersion, End, GroupId, Interval, JobId, NodeId, RouteId, ShardId};
use drover_wire::proto::v1;
use prost::Message;

use super::{golden, message, moving};

pub(super) fn sample_route() -> Route {
    Route {
        id: RouteId(4),
        interval: Interval::new("a", End::Key("m\0".into())).expect("its bounds are in order"),
        group: GroupId(2),
        shard: ShardId(3),
        state: RouteState::WriteFenced { job: JobId(5) },
    }
}

pub(super) fn catalog_command(bytes: &[u8]) -> bool {
    let Ok(command) = drover_fsm::decode_catalog_command(Bytes::copy_from_slice(bytes)) else { return false };
    // An invalid command may decode even though the encoder rejects it.
    if let Ok(again) = drover_fsm::encode_catalog_command(&command) {
        assert_eq!(drover_fsm::decode_catalog_command(again), Ok(command));
    }
    true
}

pub(super) fn catalog_command_seeds() -> Vec<Vec<u8>> {
    let kinds = [
        CatalogCommandKind::SplitRange { expected_version: CatalogVersion(2), route: RouteId(4), key: "k".into() },
        CatalogCommandKind::RemoveReplicas { group: GroupId(2), nodes: [NodeId(1), NodeId(3)].into() },
        CatalogCommandKind::Freeze,
    ];
    let encode = |kind| {
        let request_id = RequestId([7; 16]);
        let actor = "operator".to_owned();
        let command = CatalogCommand::new(request_id, actor, kind);
        drover_fsm::encode_catalog_command(&command).expect("the seed is valid").to_vec()
    };
    kinds.into_iter().chain(moving::catalog_kinds()).map(encode).collect()
}

pub(super) fn catalog_reply(bytes: &[u8]) -> bool {
    let Ok(reply) = drover_fsm::decode_catalog_reply(Bytes::copy_from_slice(bytes)) else { return false };
    assert_eq!(drover_fsm::decode_catalog_reply(drover_fsm::encode_catalog_reply(&reply)), Ok(reply));
    true
}

pub(super) fn catalog_reply_seeds() -> Vec<Vec<u8>> {
    let split = Split { version: CatalogVersion(3), left: sample_route(), right: sample_route() };
    let replies = [
        CatalogReply::Split(Box::new(split)),
        CatalogReply::Group(GroupDescriptor::new(GroupId(2), &[NodeId(1), NodeId(2)].into())),
        CatalogReply::Drain { node: NodeId(1), on: true, changed: false },
        CatalogReply::Job(Box::new(moving::job())),
    ];
    replies.iter().map(|reply| drover_fsm::encode_catalog_reply(reply).to_vec()).collect()
}

/// Decodes a length-prefixed key followed by a value.
pub(super) fn catalog_row(bytes: &[u8]) -> bool {
    let Some((&length, rest)) = bytes.split_first() else { return false };
    let Some((key, value)) = rest.split_at_checked(usize::from(length)) else { return false };
    let Ok(row) = drover_fsm::decode_catalog_row(key, Bytes::copy_from_slice(value)) else { return false };
    assert_eq!(codec::catalog::row::encode_key(&row.key()), key);
    assert_eq!(drover_fsm::decode_catalog_row(key, codec::catalog::row::encode(&row)), Ok(row));
    true
}

pub(super) fn catalog_row_seeds() -> Vec<Vec<u8>> {
    let delta = RouteDelta { version: CatalogVersion(2), removed: vec![RouteId(9)], upserted: vec![sample_route()] };
    let rows = [
        CatalogRow::Route(sample_route()),
        CatalogRow::Delta(delta.into()),
        CatalogRow::Group(GroupDescriptor::new(GroupId(2), &[NodeId(1)].into())),
        CatalogRow::Job(moving::job().into()),
    ];
    let encode = |row: &CatalogRow| {
        let key = codec::catalog::row::encode_key(&row.key());
        [&[key.len() as u8][..], &key, &codec::catalog::row::encode(row)].concat()
    };
    rows.iter().map(encode).collect()
}

pub(super) fn route_delta(bytes: &[u8]) -> bool {
    message(bytes, drover_wire::decode_route_delta, drover_wire::encode_route_delta)
}

pub(super) fn route_delta_seeds() -> Vec<Vec<u8>> {
    vec![drover_wire::encode_route_delta(&sample_delta()).encode_to_vec()]
}

fn sample_delta() -> RouteDelta {
    RouteDelta { version: CatalogVersion(2), removed: vec![RouteId(9)], upserted: vec![sample_route()] }
}

/// Decodes a route watch event: a snapshot or a delta.
pub(super) fn route_event(bytes: &[u8]) -> bool {
    use v1::route_event::Event;
    let event = v1::RouteEvent::decode(bytes).ok().and_then(|event| event.event);
    match event {
        Some(Event::Snapshot(part)) => {
            let Ok(keyspaces) = drover_wire::decode_keyspaces(&part.keyspaces) else { return false };
            assert_eq!(drover_wire::decode_keyspaces(&drover_wire::encode_keyspaces(&keyspaces)).ok(), Some(keyspaces));
            let routes = part.routes.into_iter().map(drover_wire::decode_route).collect::<Result<Vec<_>, _>>();
            let map = routes.ok().and_then(|routes| RouteMap::new(CatalogVersion(part.version), routes).ok());
            map.is_some_and(|map| {
                let everything = Interval::all();
                assert_eq!(map.intersecting(&everything).next().map(|first| first.interval.start().len()), Some(0));
                true
            })
        }
        Some(Event::Delta(delta)) => {
            let known = RouteMap::new(CatalogVersion(2), two_routes()).expect("they are the whole key space");
            drover_wire::decode_route_delta(delta).is_ok_and(|delta| {
                known.apply(&delta).is_ok_and(|next| {
                    assert_eq!(next.version(), delta.version);
                    true
                })
            })
        }
        None => false,
    }
}

fn two_routes() -> Vec<Route> {
    let route = |id, start: &'static str, end| Route {
        id: RouteId(id),
        interval: Interval::new(start, end).expect("its bounds are in order"),
        state: RouteState::Active,
        ..sample_route()
    };
    vec![route(1, "", End::Key("m".into())), route(2, "m", End::Unbounded)]
}

pub(super) fn route_event_seeds() -> Vec<Vec<u8>> {
    use v1::route_event::Event;
    let routes = two_routes().iter().map(|route| drover_wire::encode_route(route, Some(NodeId(1)))).collect();
    let alias = Keyspace::new(1, "a".to_owned(), Some("a/".into()), KeyspaceState::Alias);
    let keyspaces = drover_wire::encode_keyspaces(&Keyspaces::new(CatalogVersion(2), None, false, [alias]));
    let snapshot = v1::RouteSnapshotPart { version: 2, routes, more: false, keyspaces };
    let state = RouteState::WriteFenced { job: JobId(5) };
    let fenced = Route { id: RouteId(9), state, ..two_routes().remove(1) };
    let delta = RouteDelta { version: CatalogVersion(3), removed: vec![RouteId(2)], upserted: vec![fenced] };
    let events = [Event::Snapshot(snapshot), Event::Delta(drover_wire::encode_route_delta(&delta))];
    events.map(|event| v1::RouteEvent { event: Some(event) }.encode_to_vec()).into()
}

pub(super) fn topology(bytes: &[u8]) -> bool {
    message(bytes, drover_wire::decode_topology, drover_wire::encode_topology)
}

pub(super) fn topology_seeds() -> Vec<Vec<u8>> {
    golden::accepted(golden::messages::<v1::Topology>("Topology"), topology)
}

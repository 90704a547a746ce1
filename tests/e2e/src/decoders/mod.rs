//! The list of all decoders of untrusted bytes.

mod catalog;
mod etcd;
mod golden;
mod link;
mod moving;
mod scrub;
mod tls;

use std::fmt::Debug;

use bytes::Bytes;
use drover_aws::dynamotypes::fuzzing as dynamodb;
use drover_backup::fuzzing as backup;
use drover_coordinator::cursor::Cursor;
use drover_datadir::Identity;
use drover_fsm::codec::outcome::OutcomeRecord;
use drover_fsm::codec::txn::{TxnMarker, TxnRecord};
use drover_fsm::{Applied, Command, Lock, codec};
use drover_mvcc::{Stored, fuzzing as mvcc};
use drover_raftlog::fuzzing as raftlog;
use drover_rafttypes::{CommandBytes, decode_entry, decode_snapshot_meta, encode_entry, encode_snapshot_meta};
use drover_recovery::fuzzing as recovery;
use drover_redis::lua::fuzzing as lua;
use drover_server::fuzzing as server;
use drover_transport::fuzzing as transport;
use drover_types::{
    ClusterId, DataKey, End, GroupId, Interval, KeyFamily, LogicalKey, NodeId, PhysicalMs, ShardId, StoreId, Timestamp,
    memcomparable,
};
use drover_wire::proto::storage::v1 as stored;
use drover_wire::proto::v1;
use drover_wire::{Request, decode_operation, encode_operation};
use prost::Message;

/// A function that decodes untrusted bytes.
#[derive(Clone, Copy)]
pub struct Decoder {
    /// The name, shared with the fuzz target and its seed directory.
    pub name: &'static str,
    /// Returns whether the bytes are accepted. Panics if the decoded value does not round-trip.
    pub run: fn(&[u8]) -> bool,
    /// Returns valid inputs to start mutations from.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All decoders.
pub const ALL: &[Decoder] = &[
    Decoder { name: "data_key", run: data_key, seeds: data_key_seeds },
    Decoder { name: "memcomparable", run: memcomparable_string, seeds: memcomparable_seeds },
    Decoder { name: "escaped_text", run: escaped_text, seeds: text_seeds },
    Decoder { name: "data_file", run: drover_records::fuzzing::data_file, seeds: drover_records::fuzzing::data_files },
    Decoder { name: "journal_object", run: drover_journal::fuzzing::object, seeds: drover_journal::fuzzing::objects },
    Decoder { name: "lua_json", run: lua::json, seeds: lua::json_texts },
    Decoder { name: "lua_msgpack", run: lua::msgpack, seeds: lua::msgpack_values },
    Decoder { name: "lua_struct", run: lua::structure, seeds: lua::structures },
    Decoder { name: "lua_source", run: lua::source, seeds: lua::sources },
    Decoder { name: "lock_value", run: drover_client::fuzzing::lock_value, seeds: drover_client::fuzzing::lock_values },
    Decoder {
        name: "watch_position",
        run: drover_client::fuzzing::watch_position,
        seeds: drover_client::fuzzing::watch_positions,
    },
    Decoder { name: "timestamp_text", run: timestamp_text, seeds: timestamp_seeds },
    Decoder { name: "backup_catalog", run: backup::catalog, seeds: backup::catalogs },
    Decoder { name: "backup_key_file", run: backup::key_file, seeds: backup::key_files },
    Decoder { name: "backup_location", run: backup::location, seeds: backup::locations },
    Decoder { name: "backup_manifest", run: backup::manifest, seeds: backup::manifests },
    Decoder { name: "backup_part", run: backup::part, seeds: backup::parts },
    Decoder { name: "log_entry", run: log_entry, seeds: log_entry_seeds },
    Decoder { name: "snapshot_meta", run: snapshot_meta, seeds: snapshot_meta_seeds },
    Decoder { name: "operation", run: operation, seeds: operation_seeds },
    Decoder { name: "stored_value", run: stored_value, seeds: stored_value_seeds },
    Decoder { name: "command", run: command, seeds: command_seeds },
    Decoder { name: "group_state", run: group_state, seeds: group_state_seeds },
    Decoder { name: "applied_state", run: applied_state, seeds: applied_state_seeds },
    Decoder { name: "outcome_record", run: outcome_record, seeds: outcome_record_seeds },
    Decoder { name: "txn_rows", run: txn_rows, seeds: txn_row_seeds },
    Decoder { name: "cursor", run: |bytes| checksummed(bytes, cursor), seeds: cursor_seeds },
    Decoder { name: "link_frame", run: link::frame, seeds: link::frames },
    Decoder { name: "session_request", run: session_request, seeds: session_request_seeds },
    Decoder { name: "catalog_command", run: catalog::catalog_command, seeds: catalog::catalog_command_seeds },
    Decoder { name: "catalog_reply", run: catalog::catalog_reply, seeds: catalog::catalog_reply_seeds },
    Decoder { name: "catalog_row", run: catalog::catalog_row, seeds: catalog::catalog_row_seeds },
    Decoder { name: "route_delta", run: catalog::route_delta, seeds: catalog::route_delta_seeds },
    Decoder { name: "route_event", run: catalog::route_event, seeds: catalog::route_event_seeds },
    Decoder { name: "topology", run: catalog::topology, seeds: catalog::topology_seeds },
    Decoder { name: "session_response", run: session_response, seeds: session_response_seeds },
    Decoder { name: "handshake", run: transport::handshake, seeds: transport::handshakes },
    Decoder { name: "snapshot_offer", run: transport::snapshot_offer, seeds: transport::snapshot_offers },
    Decoder { name: "snapshot_chunk", run: transport::snapshot_chunk, seeds: transport::snapshot_chunks },
    Decoder { name: "snapshot_install", run: transport::snapshot_install, seeds: transport::snapshot_installs },
    Decoder { name: "raftlog_record", run: raftlog::record, seeds: raftlog::records },
    Decoder { name: "raftlog_mark", run: raftlog::mark, seeds: raftlog::marks },
    Decoder { name: "raftlog_tail", run: raftlog::tail, seeds: raftlog::tails },
    Decoder { name: "store_file", run: scrub::store_file, seeds: scrub::store_files },
    Decoder { name: "record_key", run: mvcc::record, seeds: mvcc::records },
    Decoder { name: "stored_key", run: mvcc::stored_key, seeds: mvcc::stored_keys },
    Decoder { name: "tracker_row", run: mvcc::tracker_row, seeds: mvcc::tracker_rows },
    Decoder { name: "copied_row", run: mvcc::copied_row, seeds: mvcc::copied_rows },
    Decoder { name: "span_row", run: mvcc::span_row, seeds: mvcc::span_rows },
    Decoder { name: "store_format", run: mvcc::store_format, seeds: mvcc::store_formats },
    Decoder { name: "active_store", run: drover_fsm::fuzzing::active, seeds: drover_fsm::fuzzing::actives },
    Decoder {
        name: "atomic_header",
        run: drover_fsm::fuzzing::atomic_header,
        seeds: drover_fsm::fuzzing::atomic_headers,
    },
    Decoder { name: "identity", run: |bytes| checksummed(bytes, identity), seeds: identity_seeds },
    Decoder {
        name: "peer_identities",
        run: |bytes| checksummed(bytes, transport::peers),
        seeds: transport::peer_files,
    },
    Decoder { name: "stamps", run: |bytes| checksummed(bytes, transport::stamps), seeds: stamps_seeds },
    Decoder {
        name: "replica_records",
        run: |bytes| checksummed(bytes, server::replica_records),
        seeds: server::replica_files,
    },
    Decoder {
        name: "inspect_file",
        run: |bytes| checksummed(bytes, recovery::inspection),
        seeds: recovery::inspections,
    },
    Decoder { name: "recovery_plan", run: recovery::plan, seeds: recovery::plans },
    Decoder { name: "aws_json", run: drover_aws::fuzzing::body, seeds: drover_aws::fuzzing::bodies },
    Decoder { name: "aws_query", run: drover_aws::fuzzing::form, seeds: drover_aws::fuzzing::forms },
    Decoder { name: "aws_signature", run: drover_aws::fuzzing::signature, seeds: drover_aws::fuzzing::signatures },
    Decoder { name: "redis_head", run: drover_redis::fuzzing::meta, seeds: drover_redis::fuzzing::metas },
    Decoder { name: "redis_hll", run: drover_redis::fuzzing::hyperloglog, seeds: drover_redis::fuzzing::hyperloglogs },
    Decoder { name: "redis_popped", run: drover_redis::fuzzing::popped, seeds: drover_redis::fuzzing::popped_rows },
    Decoder { name: "sqs_row", run: drover_aws::sqs::fuzzing::row, seeds: drover_aws::sqs::fuzzing::rows },
    Decoder { name: "sqs_script", run: drover_aws::sqs::fuzzing::script, seeds: drover_aws::sqs::fuzzing::scripts },
    Decoder { name: "s3_head", run: drover_s3::fuzzing::head, seeds: drover_s3::fuzzing::heads },
    Decoder { name: "s3_chunks", run: drover_s3::fuzzing::chunks, seeds: drover_s3::fuzzing::chunked_bodies },
    Decoder { name: "s3_xml", run: drover_s3::fuzzing::xml, seeds: drover_s3::fuzzing::documents },
    Decoder { name: "known_nodes", run: server::nodes, seeds: server::nodes_files },
    Decoder { name: "untrusted_mark", run: server::mark_name, seeds: server::mark_names },
    Decoder { name: "certificate", run: tls::certificate, seeds: tls::certificates },
    Decoder { name: "revocation_list", run: tls::revocation_list, seeds: tls::revocation_lists },
    Decoder { name: "configuration", run: server::configuration, seeds: server::configurations },
    Decoder { name: "dynamodb_expression", run: dynamodb::expression, seeds: dynamodb::expressions },
    Decoder { name: "dynamodb_item", run: dynamodb::item, seeds: dynamodb::items },
    Decoder { name: "etcd_grpc", run: etcd::grpc_request, seeds: etcd::grpc_requests },
    Decoder { name: "etcd_json", run: etcd::json_request, seeds: etcd::json_requests },
    Decoder { name: "etcd_row", run: etcd::row, seeds: etcd::rows },
    Decoder { name: "feed_ack", run: server::feed_ack, seeds: server::feed_acks },
    Decoder { name: "http_input", run: server::http_input, seeds: server::http_inputs },
    Decoder { name: "resp_command", run: drover_resp::fuzzing::command, seeds: drover_resp::fuzzing::commands },
    Decoder { name: "resp_reply", run: drover_resp::fuzzing::reply, seeds: drover_resp::fuzzing::replies },
    Decoder { name: "http2_authority", run: server::http2_authority, seeds: server::http2_authorities },
    Decoder { name: "timeout_header", run: server::timeout_header, seeds: server::timeout_headers },
    Decoder { name: "token_header", run: server::token_header, seeds: server::token_headers },
    Decoder { name: "unary_request", run: server::unary_request, seeds: server::unary_requests },
];

/// Returns the decoder called `name`. A program that stores the result in a constant links no other decoder.
///
/// # Panics
/// If no decoder has this name.
pub const fn named(name: &str) -> Decoder {
    let mut at = 0;
    while at < ALL.len() {
        if same(ALL[at].name.as_bytes(), name.as_bytes()) {
            return ALL[at];
        }
        at += 1;
    }
    panic!("no decoder has this name")
}

const fn same(mut one: &[u8], mut other: &[u8]) -> bool {
    while let ([a, rest @ ..], [b, others @ ..]) = (one, other) {
        if *a != *b {
            return false;
        }
        one = rest;
        other = others;
    }
    one.is_empty() && other.is_empty()
}

/// Runs a decoder whose input ends with a CRC-32C. Also runs it with the checksum corrected, because mutated input
/// would almost never pass the check.
fn checksummed(bytes: &[u8], read: fn(&[u8]) -> bool) -> bool {
    if let Some((content, _)) = bytes.split_last_chunk::<4>() {
        read(&[content, &crc_fast::crc32_iscsi(content).to_be_bytes()].concat());
    }
    read(bytes)
}

fn stamps_seeds() -> Vec<Vec<u8>> {
    let body: &[u8] = b"\x0a\x04\x08\x01\x10\x05\x12\x04\x08\x01\x10\x06\x18\x03\x20\x07";
    vec![[body, &crc_fast::crc32_iscsi(body).to_be_bytes()].concat()]
}

fn data_key(bytes: &[u8]) -> bool {
    let Ok(key) = DataKey::decode(bytes) else { return false };
    assert_eq!(key.encode(), bytes);
    true
}

fn data_key_seeds() -> Vec<Vec<u8>> {
    let plain = DataKey { shard: ShardId(1), key: LogicalKey::plain("a\0b"), commit_ts: 7 };
    let row = LogicalKey { route_key: "k".into(), family: KeyFamily(2), suffix: "s\0".into() };
    let other = DataKey { shard: ShardId(u64::MAX), key: row, commit_ts: u64::MAX };
    vec![plain.encode(), other.encode()]
}

fn memcomparable_string(bytes: &[u8]) -> bool {
    let Ok((raw, used)) = memcomparable::decode(bytes) else { return false };
    let mut again = Vec::new();
    memcomparable::encode_into(&raw, &mut again);
    assert_eq!(again, bytes[..used]);
    true
}

fn memcomparable_seeds() -> Vec<Vec<u8>> {
    let encode = |raw: &[u8]| {
        let mut out = Vec::new();
        memcomparable::encode_into(raw, &mut out);
        out
    };
    vec![encode(b""), encode(b"abc"), encode(b"\0\0\xff\x01")]
}

fn escaped_text(bytes: &[u8]) -> bool {
    let Ok(raw) = drover_types::unescape(&String::from_utf8_lossy(bytes)) else { return false };
    assert_eq!(drover_types::unescape(&drover_types::escape(&raw)), Ok(raw));
    true
}

fn text_seeds() -> Vec<Vec<u8>> {
    vec![b"plain".to_vec(), b"\\x00\\\\\\n\\0".to_vec(), "\u{e4}\u{1f600}".as_bytes().to_vec()]
}

fn timestamp_text(bytes: &[u8]) -> bool {
    let Ok(ts) = String::from_utf8_lossy(bytes).parse::<Timestamp>() else { return false };
    assert_eq!(ts.to_string().parse(), Ok(ts));
    true
}

fn timestamp_seeds() -> Vec<Vec<u8>> {
    vec![b"1700000000000.7".to_vec(), b"12345".to_vec()]
}

/// Decodes a message into a value, and asserts that the value round-trips.
fn message<M, T, E>(bytes: &[u8], read: impl Fn(M) -> Result<T, E>, write: impl Fn(&T) -> M) -> bool
where
    M: Message + Default,
    T: PartialEq + Debug,
    E: Debug,
{
    let Ok(message) = M::decode(bytes) else { return false };
    let Ok(value) = read(message) else { return false };
    let again = M::decode(&*write(&value).encode_to_vec()).expect("an encoded message decodes");
    assert_eq!(read(again).expect("an encoded value decodes"), value);
    true
}

fn log_entry(bytes: &[u8]) -> bool {
    let comparable = |message| decode_entry(message).map(|entry| (entry.log_id, entry.payload));
    let rebuild = |(log_id, payload): &(_, _)| {
        encode_entry(&drover_rafttypes::Entry { log_id: *log_id, payload: Clone::clone(payload) })
    };
    message::<stored::RaftEntry, _, _>(bytes, comparable, rebuild)
}

fn log_id(index: u64) -> Option<stored::LogId> {
    Some(stored::LogId { term: 3, index })
}

fn membership() -> stored::Membership {
    let member = |node_id| stored::Member { node_id, address: format!("127.0.0.1:{node_id}"), replica_id: node_id };
    let configs = vec![stored::NodeSet { node_ids: vec![1, 2] }, stored::NodeSet { node_ids: vec![2, 3] }];
    stored::Membership { configs, members: vec![member(1), member(2), member(3)] }
}

fn log_entry_seeds() -> Vec<Vec<u8>> {
    use stored::raft_entry::Payload;
    let payloads = [
        Payload::Blank(stored::Blank {}),
        Payload::Command(Bytes::from_static(b"\x08\x01")),
        Payload::Membership(membership()),
    ];
    let entries = payloads.into_iter().map(|payload| stored::RaftEntry { log_id: log_id(9), payload: Some(payload) });
    entries.map(|entry| entry.encode_to_vec()).collect()
}

fn snapshot_meta(bytes: &[u8]) -> bool {
    message::<stored::SnapshotMeta, _, _>(bytes, |m| decode_snapshot_meta(&m), encode_snapshot_meta)
}

fn snapshot_meta_seeds() -> Vec<Vec<u8>> {
    let last_membership = Some(stored::StoredMembership { log_id: log_id(1), membership: Some(membership()) });
    vec![stored::SnapshotMeta { last_log_id: log_id(5), last_membership }.encode_to_vec()]
}

fn operation(bytes: &[u8]) -> bool {
    message::<stored::Operation, _, _>(bytes, decode_operation, |(op, ts)| encode_operation(op, *ts))
}

/// The writes that nodes forward, with the timestamp that their leader would assign.
fn operations() -> Vec<stored::Operation> {
    let writes = golden::messages::<v1::GroupRequest>("GroupRequest").filter_map(|request| match request.body? {
        v1::group_request::Body::Write(write) => write.operation,
        _ => None,
    });
    let commit_ts = Timestamp::new(PhysicalMs::default().saturating_add_ms(7), 1).raw();
    writes.map(|operation| stored::Operation { commit_ts, ..operation }).collect()
}

fn txn_id() -> Bytes {
    vec![7; 16].into()
}

fn txn_rows(bytes: &[u8]) -> bool {
    let bytes = || Bytes::copy_from_slice(bytes);
    let lock = Lock::decode(bytes()).inspect(|lock| assert_eq!(Lock::decode(lock.encode()).ok().as_ref(), Some(lock)));
    let record = TxnRecord::decode(bytes());
    let record = record.inspect(|record| assert_eq!(TxnRecord::decode(record.encode()).ok().as_ref(), Some(record)));
    let marker = TxnMarker::decode(bytes());
    let marker = marker.inspect(|marker| assert_eq!(TxnMarker::decode(marker.encode()).ok().as_ref(), Some(marker)));
    lock.is_ok() || record.is_ok() || marker.is_ok()
}

fn txn_row_seeds() -> Vec<Vec<u8>> {
    let attempt = || Some(stored::TxnAttempt { number: 2, coordinator: 3 });
    let committed =
        stored::TxnCommittedState { attempt: attempt(), commit_ts: 6, fingerprint: 8, remote: vec!["z".into()] };
    let lock = stored::TxnLock {
        put_until: None,
        txn_id: txn_id(),
        attempt: attempt(),
        primary: "p".into(),
        start_ts: 5,
        expire_at: 9,
        put_value: Some("v".into()),
        ttl_ms: Some(6),
        fingerprint: 8,
        leaves_marker: true,
    };
    let marker = stored::TxnMarker {
        start_ts: 5,
        attempt: attempt(),
        commit_ts: Some(6),
        fingerprint: Some(7),
        primary: Some("p".into()),
    };
    let states = [
        stored::txn_record::State::Committed(committed),
        stored::txn_record::State::RolledBack(attempt().expect("the attempt is set")),
    ];
    let records =
        states.map(|state| stored::TxnRecord { start_ts: 5, state: Some(state), kept_until: 0 }.encode_to_vec());
    [lock.encode_to_vec(), marker.encode_to_vec()].into_iter().chain(records).collect()
}

fn operation_seeds() -> Vec<Vec<u8>> {
    operations().iter().map(Message::encode_to_vec).collect()
}

fn stored_value(bytes: &[u8]) -> bool {
    let Ok(value) = Stored::decode(bytes) else { return false };
    assert_eq!(value.encode(), bytes);
    true
}

fn stored_value_seeds() -> Vec<Vec<u8>> {
    let put = |expire_at| Stored::Put { value: "value".into(), expire_at };
    [put(None), put(Some(Timestamp::from_raw(7))), Stored::Tombstone].iter().map(Stored::encode).collect()
}

fn command(bytes: &[u8]) -> bool {
    let Ok((term, command)) = Command::decode(1, &CommandBytes(Bytes::copy_from_slice(bytes))) else { return false };
    let again = command.encode(term).expect("a decoded command encodes");
    assert_eq!(Command::decode(1, &again).expect("an encoded value decodes"), (term, command));
    true
}

fn command_seeds() -> Vec<Vec<u8>> {
    use stored::command::Body;
    let grant = stored::Grant { range: Some(whole_range()), route_id: 1, shard_id: 1, acquired_version: 1 };
    let name = stored::RecordName { route_key: "k".into(), idempotency_key: "id".into() };
    let bodies = [
        Body::WriteBatch(stored::WriteBatch { operations: operations() }),
        Body::GrantRange(stored::GrantRange { grants: vec![grant] }),
        Body::SetCeiling(stored::SetCeiling { physical_ms: 1_700_000_000_000 }),
        Body::AdvanceSafePoint(stored::AdvanceSafePoint { safe_point: 1 << 40 }),
        Body::AdvanceRecordHorizon(stored::AdvanceRecordHorizon { horizon: 1 << 40 }),
        Body::RemoveRecords(stored::RemoveRecords { records: vec![name] }),
        Body::TakeDigest(stored::TakeDigest { request_id: 9 }),
        Body::DigestSpan("cursor".into()),
        Body::MarkLeadership(7),
        Body::Ingest(stored::Ingestion {
            file: Some(stored::TableId { checksum_high: 1, checksum_low: 2, bytes: 3 }),
            range: Some(whole_range()),
            first_ts: 1,
            last_ts: 2,
            ..Default::default()
        }),
        Body::RecordComparison(stored::Comparison { disputed_in: Some(1), ..Default::default() }),
        Body::AdvanceTxnHorizon(stored::AdvanceTxnHorizon { horizon: 1 << 40 }),
        Body::RemoveTxnRecords(stored::RemoveTxnRecords {
            records: vec![stored::TxnRecordName { route_key: "k".into(), txn_id: txn_id(), marker: true }],
        }),
    ];
    let commands = bodies.into_iter().chain(moving::commands()).map(|body| stored::Command {
        format: 1,
        admitted_term: 3,
        kept_history: None,
        body: Some(body),
    });
    commands.map(|command| command.encode_to_vec()).collect()
}

fn whole_range() -> stored::Range {
    stored::Range { start: Bytes::new(), end: None }
}

fn group_state(bytes: &[u8]) -> bool {
    let Ok(state) = codec::state::decode(Some(bytes)) else { return false };
    let again = codec::state::encode(&state);
    assert_eq!(codec::state::decode(Some(&again)).expect("an encoded value decodes"), state);
    true
}

fn group_state_seeds() -> Vec<Vec<u8>> {
    let owned = stored::OwnedInterval {
        range: Some(whole_range()),
        route_id: 1,
        shard_id: 1,
        acquired_version: 1,
        ..stored::OwnedInterval::default()
    };
    let granted = stored::GroupState { bootstrapped: true, owned: vec![owned], ..stored::GroupState::default() };
    let moving = moving::with_moves(granted.clone());
    vec![Vec::new(), granted.encode_to_vec(), moving.encode_to_vec()]
}

fn applied_state(bytes: &[u8]) -> bool {
    let Ok(applied) = Applied::decode(GroupId(2), Some(bytes)) else { return false };
    let again = applied.encode();
    assert_eq!(Applied::decode(GroupId(2), Some(&again)).expect("an encoded value decodes"), applied);
    true
}

fn applied_state_seeds() -> Vec<Vec<u8>> {
    let stored_membership = stored::StoredMembership { log_id: log_id(1), membership: Some(membership()) };
    let applied =
        stored::AppliedState { applied: log_id(5), membership: stored_membership.encode_to_vec().into(), group_id: 2 };
    vec![applied.encode_to_vec()]
}

fn outcome_record(bytes: &[u8]) -> bool {
    let Ok(record) = OutcomeRecord::decode(Bytes::copy_from_slice(bytes)) else { return false };
    assert_eq!(OutcomeRecord::decode(record.encode()).expect("an encoded value decodes"), record);
    true
}

fn outcome_record_seeds() -> Vec<Vec<u8>> {
    use stored::outcome_record::Outcome;
    let outcomes = [
        Outcome::Written(stored::WrittenOutcome { commit_ts: 5 }),
        Outcome::CompareFailed(stored::CompareFailedOutcome { present: true, commit_ts: 5, expire_at: 9 }),
        Outcome::RangeDeleted(stored::RangeDeletedOutcome { commit_ts: 5, deleted: 2, resume: Some("k".into()) }),
        Outcome::Settled(stored::SettledOutcome {}),
    ];
    let records = outcomes.map(|outcome| stored::OutcomeRecord {
        fingerprint: 0x1234,
        not_after: 1 << 40,
        outcome: Some(outcome),
    });
    records.iter().map(Message::encode_to_vec).collect()
}

/// The request hash that all cursors here use.
const CURSOR_REQUEST: u64 = 0x0102_0304_0506_0708;

fn cursor(bytes: &[u8]) -> bool {
    let Ok(cursor) = Cursor::decode(&Bytes::copy_from_slice(bytes), CURSOR_REQUEST) else { return false };
    assert_eq!(cursor.encode(), bytes);
    true
}

fn cursor_seeds() -> Vec<Vec<u8>> {
    let cursor =
        |next: &'static str| Cursor { request: CURSOR_REQUEST, read_ts: Timestamp::from_raw(9), next: next.into() };
    vec![cursor("k").encode().to_vec(), cursor("key\0").encode().to_vec()]
}

fn session_request(bytes: &[u8]) -> bool {
    let Some(request) = server::session_message(bytes) else { return false };
    request.calls.into_iter().all(|call| match Request::try_from(call) {
        Ok(Request::DeleteRange { interval, .. }) => {
            assert!(match interval.end() {
                End::Key(end) => interval.start() < end,
                End::Unbounded => interval.covers(&Interval::point(interval.start().clone())),
            });
            true
        }
        Ok(_) => true,
        Err(_) => false,
    })
}

fn session_request_seeds() -> Vec<Vec<u8>> {
    let requests = golden::messages("SessionCall").map(|call| v1::SessionRequest { calls: vec![call] });
    golden::accepted(requests.chain(golden::messages("SessionRequest")), session_request)
}

/// Decodes a session response as a client does.
fn session_response(bytes: &[u8]) -> bool {
    use v1::session_answer::Answer;
    let Ok(response) = v1::SessionResponse::decode(bytes) else { return false };
    response.answers.into_iter().all(|answer| match answer.answer {
        // Any status bytes decode to some error.
        Some(Answer::Error(status)) => {
            drop(drover_wire::status_bytes_to_error(&status));
            true
        }
        Some(Answer::Get(got)) => got.version.into_iter().all(round_trips),
        Some(Answer::CompareAndSet(done)) => done.current.into_iter().all(round_trips),
        Some(Answer::BatchGet(got)) => got.versions.into_iter().filter_map(|maybe| maybe.version).all(round_trips),
        Some(Answer::Scan(page)) => page.entries.into_iter().filter_map(|entry| entry.version).all(round_trips),
        Some(_) => true,
        None => false,
    })
}

fn round_trips(version: v1::Version) -> bool {
    let read = drover_wire::decode_version(version.clone());
    assert_eq!(drover_wire::encode_version(read), version);
    true
}

fn session_response_seeds() -> Vec<Vec<u8>> {
    let responses = golden::messages("SessionAnswer").map(|answer| v1::SessionResponse { answers: vec![answer] });
    golden::accepted(responses.chain(golden::messages("SessionResponse")), session_response)
}

fn identity(bytes: &[u8]) -> bool {
    let Ok(identity) = Identity::decode(bytes) else { return false };
    assert_eq!(identity.encode(), bytes);
    true
}

fn identity_seeds() -> Vec<Vec<u8>> {
    let cluster = ClusterId([0xc1; 16]);
    let store = StoreId([0x5e; 16]);
    vec![Identity { format: 1, cluster, node: NodeId(7), store }.encode()]
}

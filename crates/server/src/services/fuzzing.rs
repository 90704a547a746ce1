//! Fuzz entry points for the parsing that services do on top of protobuf decoding.

use std::time::{Duration, Instant};

use bytes::Bytes;
use drover_catalog::feed::{FeedCommand, FeedName};
use drover_catalog::job::{JobEvent, JobOptions};
use drover_catalog::{CatalogCommand, CatalogCommandKind, HoldCommand, PlacementCommand, RequestId};
use drover_types::ingestion::SortedRows;
use drover_types::{
    CatalogVersion, ClusterId, End, Error, GroupId, Interval, JobId, Mutation, NodeId, RouteId, Timestamp, TxnUpdate,
};
use drover_wire::proto::v1;
use drover_wire::proto::v1::run_request::Step;
use drover_wire::{Request, WireError, decode_key_range, decode_mutation, decode_reservation};
use prost::Message;
use tonic::metadata::{AsciiMetadataValue, MetadataMap};

use super::balance::policy_text;
use super::call::grpc_timeout;
use super::cluster::membership;
use super::cluster_id::check_cluster;
use super::command::{actor, request_id};
use super::jobs::filter::{JobFilter, decode_token, encode_token};
use super::keyspaces::change::Change;
use super::{auth, feeds, history, ingestion, jobs, last_backups, merge, txn};

/// Whether the bytes are a `grpc-timeout` header.
///
/// # Panics
/// If the timeout overflows a deadline.
pub fn timeout_header(bytes: &[u8]) -> bool {
    let Ok(value) = AsciiMetadataValue::try_from(bytes) else { return false };
    let mut metadata = MetadataMap::new();
    metadata.insert("grpc-timeout", value);
    let Some(allowed) = grpc_timeout(&metadata) else { return false };
    assert!(allowed <= Duration::from_secs(99_999_999 * 3_600));
    assert!(Instant::now().checked_add(allowed).is_some());
    true
}

/// Seeds for [`timeout_header`].
pub fn timeout_headers() -> Vec<Vec<u8>> {
    ["5S", "20m", "99999999H", "1M", "7u", "00000000n"].map(|text| text.as_bytes().to_vec()).into()
}

/// The id of the cluster that receives the fuzzed requests.
const CLUSTER: ClusterId = ClusterId([9; 16]);

/// Whether the bytes decode as `M` and pass the further validation in `rest`.
fn read<M: Message + Default>(bytes: &[u8], rest: impl FnOnce(M) -> bool) -> bool {
    M::decode(bytes).is_ok_and(rest)
}

fn is_request<M: Message + Default>(bytes: &[u8]) -> bool
where
    Request: TryFrom<M, Error = WireError>,
{
    read(bytes, |message: M| Request::try_from(message).is_ok())
}

/// Whether a catalog request and its id are valid. Asserts that the resulting command round-trips.
fn is_change(id: &Bytes, named: String, kind: Result<CatalogCommandKind, Error>) -> bool {
    let (Ok(request_id), Ok(kind)) = (request_id(id), kind) else { return false };
    assert_eq!(RequestId(request_id.0).0[..], id[..]);
    let command = CatalogCommand::new(request_id, actor(named), kind);
    // The encoder rejects commands that no catalog would accept.
    let Ok(sent) = drover_fsm::encode_catalog_command(&command) else { return false };
    assert_eq!(drover_fsm::decode_catalog_command(sent).ok(), Some(command));
    true
}

fn is_keyspace_change<M: Message + Default + Into<Change>>(bytes: &[u8]) -> bool {
    read(bytes, |request: M| {
        let Change { request_id, actor, command } = request.into();
        is_change(&request_id, actor, Ok(CatalogCommandKind::Keyspace(command)))
    })
}

/// Whether the bytes are a valid request of a unary or streaming RPC. The first byte selects the RPC.
///
/// # Panics
/// If a catalog command does not round-trip.
pub fn unary_request(bytes: &[u8]) -> bool {
    let Some((&call, bytes)) = bytes.split_first() else { return false };
    let same_cluster = |named: &str| check_cluster(CLUSTER, named).is_ok();
    match call {
        0 => is_request::<v1::GetRequest>(bytes),
        1 => is_request::<v1::BatchGetRequest>(bytes),
        2 => is_request::<v1::PutRequest>(bytes),
        3 => is_request::<v1::DeleteRequest>(bytes),
        4 => is_request::<v1::CompareAndSetRequest>(bytes),
        5 => is_request::<v1::ScanRequest>(bytes),
        6 => is_request::<v1::DeleteRangeRequest>(bytes),
        7 => is_request::<v1::LatestCommitTsRequest>(bytes),
        8 => is_request::<v1::SettleRequest>(bytes),
        9 => is_request::<v1::TxnCommitRequest>(bytes),
        10 => read(bytes, |request: v1::TxnAbortRequest| txn::id(&request.txn_id).is_ok()),
        11 => read(bytes, |request: v1::TxnHeartbeatRequest| txn::id(&request.txn_id).is_ok()),
        12 => read(bytes, |request: v1::TxnStatusRequest| txn::id(&request.txn_id).is_ok()),
        13 => read(bytes, |request: v1::TxnResolveRequest| txn::id(&request.txn_id).is_ok()),
        14 => read(bytes, |request: v1::RegisterNodeRequest| {
            let id = request.request_id.clone();
            let actor = request.actor.clone();
            let kind = membership::registration(request.clone()).map(CatalogCommandKind::RegisterNode);
            same_cluster(&request.cluster_id) && is_change(&id, actor, kind)
        }),
        15 => read(bytes, |request: v1::DrainNodeRequest| {
            let kind = CatalogCommandKind::DrainNode { node: NodeId(request.node_id), on: request.on };
            is_change(&request.request_id, request.actor, Ok(kind))
        }),
        16 => read(bytes, |request: v1::RemoveNodeRequest| {
            let kind = CatalogCommandKind::RemoveNode { node: NodeId(request.node_id) };
            is_change(&request.request_id, request.actor, Ok(kind))
        }),
        17 => read(bytes, |request: v1::AddReplicaRequest| {
            let group = GroupId(request.group_id);
            let node = NodeId(request.node_id);
            is_change(&request.request_id, request.actor, Ok(CatalogCommandKind::AddReplica { group, node }))
        }),
        18 => read(bytes, |request: v1::RemoveReplicasRequest| {
            let nodes = request.node_ids.into_iter().map(NodeId).collect();
            let kind = CatalogCommandKind::RemoveReplicas { group: GroupId(request.group_id), nodes };
            is_change(&request.request_id, request.actor, Ok(kind))
        }),
        19 => read(bytes, |request: v1::SplitRangeRequest| {
            let kind = CatalogCommandKind::SplitRange {
                expected_version: CatalogVersion(request.expected_version),
                route: RouteId(request.route_id),
                key: request.key,
            };
            is_change(&request.request_id, request.actor, Ok(kind))
        }),
        20 => read(bytes, |request: v1::CompatRequest| {
            is_change(&request.request_id, request.actor, Ok(CatalogCommandKind::Freeze))
        }),
        21 => read(bytes, |request: v1::WatchTopologyRequest| same_cluster(&request.cluster_id)),
        22 => read(bytes, |request: v1::WatchRoutesRequest| same_cluster(&request.cluster_id)),
        23 => read(bytes, |request: v1::ListRoutesRequest| Interval::new(request.start, End::Unbounded).is_ok()),
        24 => read(bytes, |request: v1::GetIntersectingRoutesRequest| {
            decode_key_range(Some(v1::KeyRange { start: request.start, end: request.end })).is_ok()
        }),
        25 => read(bytes, |request: v1::GetRouteOwnershipRequest| {
            assert!(Interval::point(request.key.clone()).contains(&request.key));
            true
        }),
        26 => read(bytes, |request: v1::StartSplitMigrationRequest| {
            let id = request.request_id.clone();
            let actor = request.actor.clone();
            // Assume that the route containing the split key is unbounded.
            is_change(
                &id,
                actor,
                jobs::request::command(&request, JobOptions::default(), right_half).map(CatalogCommandKind::StartJob),
            )
        }),
        27 => read(bytes, |request: v1::ListSplitJobsRequest| {
            let Ok(filter) = JobFilter::of(&request) else { return false };
            let token = decode_token(&filter, &request.page_token);
            if let Ok(Some(newest)) = token
                && newest.0 < u64::MAX
            {
                assert_eq!(encode_token(&filter, JobId(newest.0 + 1)), request.page_token);
            }
            token.is_ok()
        }),
        28 => read(bytes, |request: v1::ChangeSplitJobRequest| {
            let kind =
                CatalogCommandKind::JobEvent { job: JobId(request.job_id), epoch: None, event: JobEvent::Abandon };
            is_change(&request.request_id, request.actor, Ok(kind))
        }),
        29 => v1::GetSplitJobRequest::decode(bytes).is_ok(),
        30 => v1::WatchSplitJobRequest::decode(bytes).is_ok(),
        31 => read(bytes, |request: v1::AdjustSplitJobRequest| {
            let kind = jobs::request::adjustment(request.options.iter()).map(|to| CatalogCommandKind::JobEvent {
                job: JobId(request.job_id),
                epoch: None,
                event: JobEvent::Adjust(to),
            });
            is_change(&request.request_id, request.actor, kind)
        }),
        32 => read(bytes, |request: v1::ReserveRequest| {
            decode_reservation(request.reservation.unwrap_or_default()).is_ok()
        }),
        33 => read(bytes, |request: v1::SetPolicyRequest| {
            let kind = policy_text::parse(&request.name, &request.value).map(|(setting, value)| {
                assert_eq!(
                    policy_text::parse(setting.name(), &policy_text::format(setting, value)),
                    Ok((setting, value))
                );
                CatalogCommandKind::Placement(PlacementCommand::SetPolicy { setting, value })
            });
            is_change(&request.request_id, request.actor, kind)
        }),
        34 => {
            read(bytes, |request: v1::PlanMergeRequest| merge::options(JobOptions::default(), &request.options).is_ok())
        }
        35 => read(bytes, |request: v1::AdvanceMergeRequest| {
            let _ = drover_report::hidden::StandIn::parse(&request.boundary);
            merge::boundary(&request).is_ok() && merge::options(JobOptions::default(), &request.options).is_ok()
        }),
        36 => is_request::<v1::ChangesRequest>(bytes),
        37 => read(bytes, |request: v1::SetHoldRequest| {
            let kind = history::set_command(&request, Timestamp::MAX).map(CatalogCommandKind::Hold);
            is_change(&request.request_id, request.actor, kind)
        }),
        38 => read(bytes, |request: v1::RenewHoldRequest| {
            let kind = history::renew_command(request, Timestamp::MAX).map(CatalogCommandKind::Hold);
            is_change(&Bytes::from_static(&[0; 16]), String::new(), kind)
        }),
        39 => read(bytes, |request: v1::ReleaseHoldRequest| {
            let kind = CatalogCommandKind::Hold(HoldCommand::Release { name: request.name });
            is_change(&request.request_id, request.actor, Ok(kind))
        }),
        40 => read(bytes, |request: v1::ChangeUserRequest| {
            let kind = drover_wire::decode_user_change(&request).map(CatalogCommandKind::Access);
            is_change(&request.request_id, String::new(), kind.map_err(Error::from))
        }),
        41 => read(bytes, |request: v1::ChangeRoleRequest| {
            let kind = drover_wire::decode_role_change(&request).map(CatalogCommandKind::Access);
            is_change(&request.request_id, String::new(), kind.map_err(Error::from))
        }),
        42 => read(bytes, |request: v1::RevokeTokenRequest| {
            is_change(&request.request_id, String::new(), auth::revocation(&request.id).map(CatalogCommandKind::Access))
        }),
        43 => read(bytes, |request| drover_front::fuzzing::is_valid_watch(super::watch::decode_create(request))),
        44 => is_keyspace_change::<v1::CreateKeyspaceRequest>(bytes),
        45 => is_keyspace_change::<v1::AdoptKeyspaceRequest>(bytes),
        46 => is_keyspace_change::<v1::SetKeyspaceLegacyRequest>(bytes),
        47 => is_keyspace_change::<v1::DropKeyspaceRequest>(bytes),
        48 => is_keyspace_change::<v1::SetKeyspacePolicyRequest>(bytes),
        49 => is_keyspace_change::<v1::CreateServedKeyspaceRequest>(bytes),
        50 => is_keyspace_change::<v1::AttachKeyspaceRequest>(bytes),
        51 => is_keyspace_change::<v1::DetachKeyspaceRequest>(bytes),
        52 => is_keyspace_change::<v1::SetKeyspaceHistoryRequest>(bytes),
        53 => is_request::<v1::IncrementRequest>(bytes),
        54 => is_request::<v1::AppendValueRequest>(bytes),
        55 => is_request::<v1::SwapRequest>(bytes),
        56 => read(bytes, |request: v1::ExtendTokenRequest| {
            is_change(&request.request_id, String::new(), auth::extension(&request).map(CatalogCommandKind::Access))
        }),
        57 => read(bytes, |request: v1::ImportTokensRequest| {
            is_change(&request.request_id, String::new(), auth::import(request.tokens).map(CatalogCommandKind::Access))
        }),
        58 => read(bytes, |request: v1::RecordBackupRequest| {
            let kind = last_backups::record_command(request, Timestamp::MAX).map(CatalogCommandKind::Hold);
            is_change(&Bytes::from_static(&[0; 16]), String::new(), kind)
        }),
        59 => read(bytes, |request: v1::RetireRepositoryRequest| {
            let kind = CatalogCommandKind::Hold(HoldCommand::RetireRepository(request.repository));
            is_change(&request.request_id, request.actor, Ok(kind))
        }),
        60 => read(bytes, |request| super::objects::request::reverted_names(&request).is_ok()),
        61 => is_keyspace_change::<v1::SetKeyspaceQuotaRequest>(bytes),
        62 => read(bytes, |request| super::keyspaces::standby::command(request).is_ok()),
        63 => read(bytes, |request: v1::RecordDescentRequest| {
            drover_wire::decode_descent(request.ancestors, request.ranges, None).is_ok()
        }),
        64 => read(bytes, |request: v1::SettleRunRequest| {
            let token = super::transactions::token::RunToken::decode(&request.token);
            token.is_ok_and(|token| token.is_none_or(|token| token.encode() == request.token))
        }),
        65 => read(bytes, |request| {
            feeds::decode(request).is_ok_and(|it| FeedName { owner: String::new(), name: it.name }.check().is_ok())
        }),
        66 => read(bytes, |request: v1::DropFeedRequest| {
            let name = FeedName { owner: request.owner.unwrap_or_default(), name: request.name };
            is_feed_change(&request.request_id, FeedCommand::Drop(name))
        }),
        67 => read(bytes, |request: v1::InheritFeedsRequest| {
            is_feed_change(&Bytes::from_static(&[0; 16]), feeds::inherit_command(request.feeds))
        }),
        68 => read(bytes, |request: v1::RunRequest| request.step.is_some_and(is_step)),
        69 | 70 => read(bytes, |request: v1::IngestRequest| request.body.is_some_and(is_ingest_request)),
        _ => false,
    }
}

/// Whether an offer or a chunk is valid. Asserts that a chunk's rows have exactly its bytes.
fn is_ingest_request(body: v1::ingest_request::Body) -> bool {
    let chunk = match body {
        v1::ingest_request::Body::Offer(offer) => return ingestion::decode_offer(offer).is_ok(),
        v1::ingest_request::Body::Rows(chunk) => chunk,
    };
    let mut rows = SortedRows::default();
    if rows.append(chunk.clone()).is_err() {
        return false;
    }
    assert_eq!(rows.iter().map(|row| row.packed_bytes()).sum::<usize>(), chunk.len());
    assert_eq!(rows.iter().count(), rows.len());
    true
}

fn is_feed_change(id: &Bytes, command: FeedCommand) -> bool {
    is_change(id, String::new(), Ok(CatalogCommandKind::Hold(HoldCommand::Feed(command))))
}

/// Whether a step of `Run` is valid. Asserts that its only atomic operations are increments, which the dialog relies on.
fn is_step(step: Step) -> bool {
    match step {
        Step::Scan(v1::RunScan { keys: Some(v1::run_scan::Keys::Range(range)), .. }) | Step::DeleteRange(range) => {
            decode_key_range(Some(range)).is_ok()
        }
        Step::Scan(scan) => scan.keys.is_some(),
        Step::Write(write) => write.mutations.into_iter().all(|mutation| {
            let Ok(Mutation { update, .. }) = decode_mutation(mutation) else { return false };
            assert_eq!(matches!(update, TxnUpdate::Atomic(_)), update.increments_by().is_some());
            true
        }),
        Step::Get(_) | Step::FeedAck(_) | Step::Commit(_) => true,
    }
}

/// The range that a split key selects in a map with one route.
fn right_half(key: &Bytes) -> Result<Interval, Error> {
    Interval::new(key.clone(), End::Unbounded).map_err(|error| WireError::from(error).into())
}

fn second_page_of_jobs() -> v1::ListSplitJobsRequest {
    let mut request = v1::ListSplitJobsRequest {
        which: 1,
        phases: vec![1, 10],
        source_group: 2,
        target_group: 3,
        limit: 5,
        page_token: Bytes::new(),
        timeout_ms: 50,
    };
    let filter = JobFilter::of(&request).expect("these phases are known");
    request.page_token = encode_token(&filter, JobId(300));
    request
}

/// Seeds for [`unary_request`], one per RPC.
pub fn unary_requests() -> Vec<Vec<u8>> {
    let options = || Some(v1::Options { idempotency_key: "id".into(), not_after: 1 << 40, ..v1::Options::default() });
    let range = || Some(v1::KeyRange { start: "a".into(), end: Some("b".into()) });
    let id = || Bytes::from_static(&[7; 16]);
    let key = || Bytes::from_static(b"k");
    let actor = || "operator".to_owned();
    let cluster_id = CLUSTER.to_string();
    let put = v1::PutUpdate { value: "v".into(), ttl_ms: 6 };
    let mutation = v1::Mutation { key: key(), update: Some(v1::mutation::Update::Put(put.clone())) };
    let requests = [
        v1::GetRequest { key: key(), options: None }.encode_to_vec(),
        v1::BatchGetRequest { keys: vec![key()], options: None }.encode_to_vec(),
        v1::PutRequest { key: key(), value: "v".into(), ttl_ms: 3, options: options() }.encode_to_vec(),
        v1::DeleteRequest { key: key(), options: options() }.encode_to_vec(),
        v1::CompareAndSetRequest {
            key: key(),
            expect: Some(v1::Expectation { expect: Some(v1::expectation::Expect::Value("w".into())) }),
            update: Some(v1::compare_and_set_request::Update::Put(put)),
            options: options(),
        }
        .encode_to_vec(),
        v1::ScanRequest { range: range(), cursor: "c".into(), limit_rows: 3, ..v1::ScanRequest::default() }
            .encode_to_vec(),
        v1::DeleteRangeRequest { range: range(), cursor: "c".into(), options: options() }.encode_to_vec(),
        v1::LatestCommitTsRequest { key: key(), options: None }.encode_to_vec(),
        v1::SettleRequest { key: key(), options: options(), ..Default::default() }.encode_to_vec(),
        v1::TxnCommitRequest {
            feed_acks: Vec::new(),
            txn_id: id(),
            attempt: 1,
            start_ts: 5,
            mutations: vec![mutation.clone()],
            read_keys: vec![key()],
            read_ranges: range().into_iter().collect(),
            timeout_ms: 50,
            keyspace_id: 0,
        }
        .encode_to_vec(),
        v1::TxnAbortRequest { txn_id: id(), primary: key(), start_ts: 5, timeout_ms: 50, keyspace_id: 0 }
            .encode_to_vec(),
        v1::TxnHeartbeatRequest { txn_id: id(), primary: key(), timeout_ms: 50, keyspace_id: 0 }.encode_to_vec(),
        v1::TxnStatusRequest { txn_id: id(), primary: key(), timeout_ms: 50, keyspace_id: 0 }.encode_to_vec(),
        v1::TxnResolveRequest { txn_id: id(), force: true, ..v1::TxnResolveRequest::default() }.encode_to_vec(),
        v1::RegisterNodeRequest {
            store_id: vec![5; 16].into(),
            grpc_address: "a:1".into(),
            admin_address: "a:2".into(),
            version: Some(v1::SoftwareVersion { major: 1, minor: 2 }),
            capabilities: vec!["c".into()],
            request_id: id(),
            actor: actor(),
            timeout_ms: 50,
            node_id: 4,
            cluster_id: cluster_id.clone(),
        }
        .encode_to_vec(),
        v1::DrainNodeRequest { node_id: 4, on: true, request_id: id(), actor: actor(), timeout_ms: 50 }.encode_to_vec(),
        v1::RemoveNodeRequest { node_id: 4, request_id: id(), actor: actor(), timeout_ms: 50 }.encode_to_vec(),
        v1::AddReplicaRequest { group_id: 2, node_id: 4, request_id: id(), actor: actor(), timeout_ms: 50 }
            .encode_to_vec(),
        v1::RemoveReplicasRequest {
            group_id: 2,
            node_ids: vec![1, 3],
            request_id: id(),
            actor: actor(),
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::SplitRangeRequest {
            keyspace_id: 0,
            expected_version: 2,
            route_id: 4,
            key: key(),
            request_id: id(),
            actor: actor(),
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::CompatRequest { request_id: id(), actor: actor(), timeout_ms: 50, version_only: false }.encode_to_vec(),
        v1::WatchTopologyRequest { known_revision: 3, cluster_id: cluster_id.clone(), only_nodes: true }
            .encode_to_vec(),
        v1::WatchRoutesRequest { known_version: 3, cluster_id }.encode_to_vec(),
        v1::ListRoutesRequest { start: key(), limit: 7, version: 2, with_sizes: true, timeout_ms: 50 }.encode_to_vec(),
        v1::GetIntersectingRoutesRequest {
            keyspace_id: 0,
            start: "a".into(),
            end: Some("b".into()),
            version: 2,
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::GetRouteOwnershipRequest { keyspace_id: 0, key: key(), timeout_ms: 50 }.encode_to_vec(),
        v1::StartSplitMigrationRequest {
            keyspace_id: 0,
            expected_version: 2,
            route_id: 4,
            what: Some(v1::start_split_migration_request::What::Range(v1::KeyRange {
                start: "a".into(),
                end: Some("b".into()),
            })),
            target_group: 3,
            options: [("max_pause_ms".to_owned(), "50".to_owned())].into(),
            request_id: id(),
            actor: actor(),
            dry_run: true,
            timeout_ms: 50,
        }
        .encode_to_vec(),
        second_page_of_jobs().encode_to_vec(),
        v1::ChangeSplitJobRequest { job_id: 5, request_id: id(), actor: actor(), timeout_ms: 50 }.encode_to_vec(),
        v1::GetSplitJobRequest { job_id: 5, timeout_ms: 50 }.encode_to_vec(),
        v1::WatchSplitJobRequest { job_id: 5 }.encode_to_vec(),
        v1::AdjustSplitJobRequest {
            job_id: 5,
            options: [("max_pause_ms".to_owned(), "50".to_owned())].into(),
            request_id: id(),
            actor: actor(),
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::ReserveRequest {
            reservation: Some(v1::Reservation {
                txn_id: id(),
                ranges: vec![v1::KeyRange { start: key(), end: None }],
                lease_ms: 50,
            }),
            timeout_ms: 50,
            keyspace_id: 0,
        }
        .encode_to_vec(),
        v1::SetPolicyRequest { name: "dead_after".into(), value: "5m".into(), request_id: id(), ..Default::default() }
            .encode_to_vec(),
        v1::PlanMergeRequest { left_route_id: 1, right_route_id: 2, ..Default::default() }.encode_to_vec(),
        v1::AdvanceMergeRequest { boundary: key(), actor: actor(), ..Default::default() }.encode_to_vec(),
        v1::ChangesRequest { range: range(), after_ts: 3, read_ts: 5, ..Default::default() }.encode_to_vec(),
        v1::SetHoldRequest { name: "h".into(), lease_ms: 1_000, request_id: id(), ..Default::default() }
            .encode_to_vec(),
        v1::RenewHoldRequest { name: "h".into(), lease_ms: 1_000, raise_to: Some(5), timeout_ms: 50 }.encode_to_vec(),
        v1::ReleaseHoldRequest { name: "h".into(), request_id: id(), actor: actor(), timeout_ms: 50 }.encode_to_vec(),
        v1::ChangeUserRequest {
            edit: v1::AccessEdit::Add.into(),
            user: Some(v1::UserInfo { name: "u".into(), roles: vec!["r".into()] }),
            request_id: id(),
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::ChangeRoleRequest {
            edit: v1::AccessEdit::Put.into(),
            role: Some(v1::RoleInfo {
                name: "r".into(),
                grants: vec![v1::Grant { kind: 1, prefix: key(), keyspace: "app".into() }],
            }),
            request_id: id(),
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::RevokeTokenRequest { id: "0123456789abcdef".into(), request_id: id(), timeout_ms: 50 }.encode_to_vec(),
        v1::WatchCreate { keys: range().map(v1::watch_create::Keys::Range), progress_ms: 100, ..Default::default() }
            .encode_to_vec(),
        v1::CreateKeyspaceRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::AdoptKeyspaceRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::SetKeyspaceLegacyRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::DropKeyspaceRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::SetKeyspacePolicyRequest { request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::CreateServedKeyspaceRequest {
            name: "app".into(),
            protocol: "etcd".into(),
            request_id: id(),
            ..Default::default()
        }
        .encode_to_vec(),
        v1::AttachKeyspaceRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::DetachKeyspaceRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::SetKeyspaceHistoryRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::IncrementRequest { key: key(), options: options(), ..Default::default() }.encode_to_vec(),
        v1::AppendValueRequest { key: key(), options: options(), ..Default::default() }.encode_to_vec(),
        v1::SwapRequest { key: key(), options: options(), ..Default::default() }.encode_to_vec(),
        v1::ExtendTokenRequest { id: "0".repeat(16), ttl_ms: 1_000, request_id: id(), ..Default::default() }
            .encode_to_vec(),
        v1::ImportTokensRequest {
            tokens: vec![v1::ExportedToken {
                info: Some(v1::TokenInfo { id: "0".repeat(16), user: actor(), created_unix_ms: 1, expires_unix_ms: 2 }),
                hash: vec![7; 32].into(),
            }],
            request_id: id(),
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::RecordBackupRequest {
            backup: Some(v1::LastBackup {
                repository: "r".into(),
                id: "i".into(),
                at: 5,
                period_ms: 7,
                scope: Some(1),
            }),
            timeout_ms: 50,
        }
        .encode_to_vec(),
        v1::RetireRepositoryRequest { repository: "r".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::RevertObjectsRequest { start: key(), to: 1, until: 2, ..Default::default() }.encode_to_vec(),
        v1::SetKeyspaceQuotaRequest { name: "app".into(), request_id: id(), ..Default::default() }.encode_to_vec(),
        v1::ChangeStandbyRequest { step: 3, epoch: 1, progress: Some(Default::default()), ..Default::default() }
            .encode_to_vec(),
        v1::RecordDescentRequest {
            ancestors: vec![v1::Ancestor { cluster_id: "0".repeat(32), descent: 1, ..Default::default() }],
            ranges: vec![v1::RestoredRange::default()],
            ..Default::default()
        }
        .encode_to_vec(),
        v1::SettleRunRequest { token: vec![7; 29].into(), timeout_ms: 50 }.encode_to_vec(),
        v1::ReadFeedRequest {
            name: "f".into(),
            keys: range().map(v1::read_feed_request::Keys::Range),
            ..Default::default()
        }
        .encode_to_vec(),
        v1::DropFeedRequest { name: "f".into(), owner: Some(actor()), request_id: id(), ..Default::default() }
            .encode_to_vec(),
        v1::InheritFeedsRequest { feeds: vec![v1::FeedName { owner: actor(), name: "f".into() }], timeout_ms: 50 }
            .encode_to_vec(),
        v1::RunRequest { step: Some(Step::Write(v1::RunWrite { mutations: vec![mutation] })), ..Default::default() }
            .encode_to_vec(),
        v1::IngestRequest {
            body: Some(v1::ingest_request::Body::Offer(v1::IngestOffer {
                first_key: "a".into(),
                last_key: "b".into(),
                packed_bytes: 36,
                ..Default::default()
            })),
        }
        .encode_to_vec(),
        v1::IngestRequest {
            body: Some(v1::ingest_request::Body::Rows(Bytes::from_static(b"\0\0\0\x01\0\0\0\x01\0\0\0\0\0\0\0\x09kv"))),
        }
        .encode_to_vec(),
    ];
    (0u8..).zip(requests).map(|(call, request)| [&[call][..], &request].concat()).collect()
}

//! The `Keyspaces` service, and keyspaces in route requests.

use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let tries = || Some(Tries { attempts: 1, last_attempt_unix_ms: 2, last_error: "e".into() });
    let (name, id, actor, timeout_ms) = (|| "app".to_owned(), || "id".into(), || "me".to_owned(), 5);
    let keyspace = Keyspace {
        id: 1,
        name: name(),
        prefix: "p".into(),
        state: 1,
        refuse: true,
        switch_ts: 2,
        cursor: "k".into(),
        rows: 3,
        tries: tries(),
        route_prefix: "r".into(),
        approximate_bytes: Some(4),
        row_bytes: None,
        stalled: true,
        holds_gc: true,
        max_pause_ms: 5,
        max_bytes_per_second: 6,
        served: None,
        quota: None,
    };
    let keyspaces = || (2..=5).map(|state| Keyspace { state, ..Default::default() }).collect();
    let bootstrap = Some(KeyspaceBootstrap { state: 1, tries: tries() });
    let revisions = Some(Revisions { base: 1, origin: 2, step: 3, floor: 4 });
    let served = Served {
        protocol: "p".into(),
        attached: true,
        pending: true,
        importing: true,
        revisions,
        history_ms: 6,
        has_own_history: false,
    };
    let progress = || {
        let (source, backup, position) = ("s".into(), Some("b".into()), "p".into());
        Some(StandbyProgress { source, backup, backup_at: 5, consistent_at: Some(6), position, period_ms: 0 })
    };
    let standby = Standby {
        state: 2,
        version: 2,
        untouched: true,
        progress: progress(),
        lag_ms: 3,
        lag_limit_ms: 4,
        is_replaced: true,
        failure: String::new(),
    };
    vec![
        case("Served/own_history", Served { has_own_history: true, ..Default::default() }),
        case("Keyspace/all", keyspace),
        case(
            "KeyspacesStatus/all",
            KeyspacesStatus { adopt: true, keyspaces: keyspaces(), bootstrap, legacy_changes: 2, ..Default::default() },
        ),
        case("KeyspacesStatus/standby", KeyspacesStatus { standby: Some(standby.clone()), ..Default::default() }),
        case("KeyspacesStatus/stopped", KeyspacesStatus { writes_stopped: true, ..Default::default() }),
        case(
            "SetWritesRequest/all",
            SetWritesRequest { stopped: true, request_id: "i".into(), actor: "me".into(), timeout_ms: 5 },
        ),
        case("Standby/all", standby),
        case("Standby/restoring", Standby { state: 1, ..Default::default() }),
        case("Standby/promoting", Standby { state: 3, ..Default::default() }),
        case("Standby/promoted", Standby { state: 4, ..Default::default() }),
        case("ChangeStandbyRequest/follow", ChangeStandbyRequest { step: 1, ..Default::default() }),
        case("ChangeStandbyRequest/promote", ChangeStandbyRequest { step: 2, ..Default::default() }),
        case("ChangeStandbyRequest/resume", ChangeStandbyRequest { step: 4, ..Default::default() }),
        case("ChangeStandbyRequest/cancel", ChangeStandbyRequest { step: 5, ..Default::default() }),
        case("ChangeStandbyRequest/finish", ChangeStandbyRequest { step: 6, ..Default::default() }),
        case("StandbyProgress/all", progress().unwrap()),
        case(
            "ChangeStandbyRequest/all",
            ChangeStandbyRequest {
                step: 3,
                epoch: 7,
                version: 2,
                progress: progress(),
                actor: actor(),
                timeout_ms,
                failure: String::new(),
            },
        ),
        case(
            "ChangeStandbyRequest/report",
            ChangeStandbyRequest { step: 7, failure: "f".into(), ..Default::default() },
        ),
        case("Standby/failing", Standby { failure: "f".into(), ..Default::default() }),
        case("StandbyProgress/period", StandbyProgress { period_ms: 9, ..Default::default() }),
        case(
            "KeyspacesStatus/limits",
            KeyspacesStatus { max_key_bytes: 1, max_value_bytes: 2, max_batch_bytes: 3, ..Default::default() },
        ),
        case("KeyspaceBootstrap/complete", KeyspaceBootstrap { state: 2, tries: None }),
        case(
            "CreateKeyspaceRequest/all",
            CreateKeyspaceRequest {
                name: name(),
                prefix: "p".into(),
                adopt: Some(false),
                request_id: id(),
                actor: actor(),
                timeout_ms,
            },
        ),
        case(
            "AdoptKeyspaceRequest/all",
            AdoptKeyspaceRequest {
                name: name(),
                max_pause_ms: Some(1),
                max_bytes_per_second: Some(0),
                request_id: id(),
                actor: actor(),
                timeout_ms,
            },
        ),
        case(
            "SetKeyspaceLegacyRequest/all",
            SetKeyspaceLegacyRequest { name: name(), refuse: true, request_id: id(), actor: actor(), timeout_ms },
        ),
        case("Keyspace/served", Keyspace { served: Some(served), ..Default::default() }),
        case(
            "CreateServedKeyspaceRequest/all",
            CreateServedKeyspaceRequest {
                name: name(),
                protocol: "p".into(),
                step: Some(2),
                history_ms: 3,
                request_id: id(),
                actor: actor(),
                timeout_ms,
            },
        ),
        case(
            "AttachKeyspaceRequest/all",
            AttachKeyspaceRequest {
                name: name(),
                revisions_above: Some(0),
                force: true,
                request_id: id(),
                actor: actor(),
                timeout_ms,
            },
        ),
        case(
            "DetachKeyspaceRequest/all",
            DetachKeyspaceRequest { name: name(), request_id: id(), actor: actor(), timeout_ms },
        ),
        case(
            "SetKeyspaceHistoryRequest/all",
            SetKeyspaceHistoryRequest { name: name(), history_ms: 3, request_id: id(), actor: actor(), timeout_ms },
        ),
        case(
            "Keyspace/quota",
            Keyspace { quota: Some(Quota { bytes: 1, used_bytes: Some(2), exceeded: true }), ..Default::default() },
        ),
        case(
            "SetKeyspaceQuotaRequest/all",
            SetKeyspaceQuotaRequest { name: name(), bytes: Some(3), request_id: id(), actor: actor(), timeout_ms },
        ),
        case("GetKeyspaceRequest/all", GetKeyspaceRequest { name: name(), with_sizes: true, timeout_ms }),
        case(
            "DropKeyspaceRequest/all",
            DropKeyspaceRequest { name: name(), request_id: id(), actor: actor(), timeout_ms },
        ),
        case(
            "SetKeyspacePolicyRequest/all",
            SetKeyspacePolicyRequest { adopt: true, request_id: id(), actor: actor(), timeout_ms },
        ),
        case("GetKeyspacesStatusRequest/all", GetKeyspacesStatusRequest { with_sizes: true, timeout_ms }),
        case("ListRoutesResponse/keyspaces", ListRoutesResponse { keyspaces: keyspaces(), ..Default::default() }),
        case("GetRouteOwnershipRequest/keyspace", GetRouteOwnershipRequest { keyspace_id: 1, ..Default::default() }),
        case(
            "GetIntersectingRoutesRequest/keyspace",
            GetIntersectingRoutesRequest { keyspace_id: 1, ..Default::default() },
        ),
        case("SplitRangeRequest/keyspace", SplitRangeRequest { keyspace_id: 1, ..Default::default() }),
        case(
            "StartSplitMigrationRequest/keyspace",
            StartSplitMigrationRequest { keyspace_id: 1, ..Default::default() },
        ),
    ]
}

//! Users, roles and tokens.

use drover_wire::proto::v1::*;

use super::{Case, case};

pub fn cases() -> Vec<Case> {
    let grant = |kind: grant::Kind, prefix: &'static str| Grant {
        kind: kind.into(),
        prefix: prefix.into(),
        keyspace: String::new(),
    };
    let grants = vec![grant(grant::Kind::Read, "a"), grant(grant::Kind::Write, "b"), grant(grant::Kind::Backup, "")];
    let user = UserInfo { name: "u".into(), roles: vec!["r".into()] };
    let role = RoleInfo { name: "r".into(), grants: grants.clone() };
    let token = TokenInfo { id: "i".into(), user: "u".into(), created_unix_ms: 1, expires_unix_ms: 2 };
    let change = |edit: AccessEdit| ChangeUserRequest {
        edit: edit.into(),
        user: Some(user.clone()),
        request_id: "q".into(),
        timeout_ms: 5,
    };
    let me = WhoAmIResponse {
        user: "u".into(),
        enforced: true,
        roles: vec!["r".into()],
        grants,
        token_id: "i".into(),
        expires_unix_ms: 2,
    };
    let (edit, request_id) = (AccessEdit::Put.into(), "q".into());
    let tokens = vec![ExportedToken { info: Some(token.clone()), hash: "h".into() }];
    vec![
        case("WhoAmIResponse/all", me),
        case("ChangeUserRequest/create", change(AccessEdit::Create)),
        case("ChangeUserRequest/add", change(AccessEdit::Add)),
        case("ChangeUserRequest/remove", change(AccessEdit::Remove)),
        case("ChangeUserRequest/delete", change(AccessEdit::Delete)),
        case("ChangeRoleRequest/put", ChangeRoleRequest { edit, role: Some(role.clone()), request_id, timeout_ms: 5 }),
        case("Grant/keyspace", Grant { keyspace: "s".into(), ..grant(grant::Kind::Read, "a") }),
        case("AccessChanged/all", AccessChanged { changed: true }),
        case("ListAccessRequest/all", ListAccessRequest { timeout_ms: 5 }),
        case("ListAccessResponse/all", ListAccessResponse { users: vec![user], roles: vec![role], tokens: vec![] }),
        case(
            "CreateTokenRequest/all",
            CreateTokenRequest { user: "u".into(), ttl_ms: 1, never_expires: false, timeout_ms: 5 },
        ),
        case("CreateTokenResponse/all", CreateTokenResponse { token: "t".into(), info: Some(token.clone()) }),
        case("CreateAccessKeyResponse/all", CreateAccessKeyResponse { secret: "t".into(), info: Some(token.clone()) }),
        case("NodeStatus/cluster_key_id", NodeStatus { cluster_key_id: Some("k".into()), ..Default::default() }),
        case("NodeStatus/next_certificate", {
            let next_certificate = Some(CertificateExpiry { file: "f".into(), remaining_ms: -1, is_due: true });
            NodeStatus { next_certificate, ..Default::default() }
        }),
        case("NodeStatus/unconnected_nodes", NodeStatus { unconnected_nodes: vec![2], ..Default::default() }),
        case("NodeStatus/revocations", NodeStatus { revocations: 2, ..Default::default() }),
        case("NodeStatus/revocations_id", NodeStatus { revocations_id: "r".into(), ..Default::default() }),
        case("ListTokensRequest/all", ListTokensRequest { timeout_ms: 5 }),
        case("ListTokensResponse/all", ListTokensResponse { tokens: vec![token] }),
        case("CreateTokenRequest/never", CreateTokenRequest { never_expires: true, ..Default::default() }),
        case(
            "ExtendTokenRequest/all",
            ExtendTokenRequest {
                id: "i".into(),
                ttl_ms: 1,
                never_expires: true,
                request_id: "q".into(),
                timeout_ms: 5,
            },
        ),
        case("ListAccessResponse/tokens", ListAccessResponse { tokens: tokens.clone(), ..Default::default() }),
        case("ImportTokensRequest/all", ImportTokensRequest { tokens, request_id: "q".into(), timeout_ms: 5 }),
        case(
            "NodeStatus/expiring_tokens",
            NodeStatus {
                expiring_tokens: vec![ExpiringToken { id: "i".into(), user: "u".into(), remaining_ms: -1 }],
                ..Default::default()
            },
        ),
        case("RevokeTokenRequest/all", RevokeTokenRequest { id: "i".into(), request_id: "q".into(), timeout_ms: 5 }),
    ]
}

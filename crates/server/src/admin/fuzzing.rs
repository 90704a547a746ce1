//! The fuzz entry point for what the HTTP API parses.

use axum::extract::Query;
use axum::http::{HeaderMap, HeaderValue, Uri, header};
use drover_wire::proto::v1::AuditEvent;

use super::origin::{OriginPolicy, check_same_origin};
use super::v1::kv::read::ScanQuery;
use super::v1::kv::write::PutQuery;
use super::v1::moves::Move;
use crate::services::failed_attempt;
use crate::tls::ConnectionInfo;

/// Whether the bytes are the body of a move, the URI of a put or a scan, the record of a failed attempt, or an
/// accepted `Host` and `Origin` on two lines.
pub fn http_input(bytes: &[u8]) -> bool {
    let values = bytes.split(|byte| *byte == b'\n').filter_map(|line| HeaderValue::from_bytes(line).ok());
    let headers: HeaderMap = [header::HOST, header::ORIGIN].into_iter().zip(values).collect();
    let info = ConnectionInfo { is_tls: true, enforces: true, ..ConnectionInfo::default() };
    let known = OriginPolicy::default().check(&info, &headers, &["*.example".to_owned()]);
    let actor = String::from_utf8_lossy(bytes).into_owned();
    let step = AuditEvent { action: "job".to_owned(), details: actor.clone(), ..Default::default() };
    assert_eq!(drover_report::audit::fold(vec![step]).len(), 1, "folding must not lose an event");
    let event = failed_attempt::decode(AuditEvent { actor, action: "read-compat".to_owned(), ..Default::default() });
    known.and(check_same_origin(&info, &headers)).is_ok()
        || failed_attempt::is_failure(&event)
        || Uri::try_from(bytes).is_ok_and(|uri| {
            Query::<PutQuery>::try_from_uri(&uri).is_ok() || Query::<ScanQuery>::try_from_uri(&uri).is_ok()
        })
        || serde_json::from_slice::<Move>(bytes).is_ok()
}

/// Seeds for [`http_input`].
pub fn http_inputs() -> Vec<Vec<u8>> {
    let body = r#"{"expected_version":1,"route_id":1,"start":"a\\xff","end":null,"target_group":3}"#;
    [
        body,
        "/?key=a%5Cxff&expect=5.0&ttl_ms=1",
        "/?prefix=a&cursor=00ff&at=5.0",
        "failed freeze (TIMEOUT, 3 times) by ada",
        "[::1]:7401\nhttps://[::1]:7401",
        "a.example",
    ]
    .map(Vec::from)
    .into()
}

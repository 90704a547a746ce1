//! Every route that a node documents, against each kind of caller.

use std::collections::BTreeSet;
use std::time::Duration;

use Level::{Admin, Anonymous, Monitor, Operator, User};
use drover_client::Grant;

use super::{Http, secure_node, token};

#[derive(Debug, Clone, Copy, PartialEq, PartialOrd)]
enum Level {
    Anonymous,
    /// May read and write all keys, and nothing else.
    User,
    Monitor,
    Operator,
    Admin,
}

/// Each route, who may use it, and the status that they get for a request without a body.
const RULES: &[(&str, Level, u16)] = &[
    ("GET /healthz", Anonymous, 200),
    ("GET /readyz", Anonymous, 200),
    ("GET /readyz/traffic", Anonymous, 200),
    ("GET /readyz/{port}", Anonymous, 503),
    ("GET /metrics", Monitor, 200),
    ("GET /", Anonymous, 200),
    ("GET /console/{folder}/{file}", Anonymous, 200),
    ("GET /openapi.json", Anonymous, 200),
    ("GET /_cluster_compat_version", Monitor, 200),
    ("POST /_cluster_compat_version/freeze", Operator, 200),
    ("POST /_cluster_compat_version/unfreeze", Operator, 200),
    ("GET /v1/session", User, 200),
    ("GET /v1/kv", User, 400),
    ("PUT /v1/kv", User, 400),
    ("DELETE /v1/kv", User, 400),
    ("GET /v1/kv/history", User, 400),
    ("GET /v1/kv/scan", User, 400),
    ("GET /v1/kv/list", User, 400),
    ("GET /v1/kv/grants", User, 200),
    ("GET /v1/objects", User, 400),
    ("GET /v1/objects/read", User, 400),
    ("GET /v1/objects/history", User, 400),
    ("GET /v1/status", Monitor, 200),
    ("GET /v1/traffic", Monitor, 200),
    ("GET /v1/nodes", Monitor, 200),
    ("GET /v1/nodes/can-stop", Monitor, 400),
    ("GET /v1/groups", Monitor, 200),
    ("GET /v1/routes", Monitor, 200),
    ("GET /v1/hot-ranges", Monitor, 200),
    ("GET /v1/audit", Monitor, 200),
    ("GET /v1/backups", Monitor, 200),
    ("GET /v1/standby", Monitor, 200),
    ("GET /v1/feeds", User, 200),
    ("GET /v1/jobs", Monitor, 200),
    ("POST /v1/jobs", Operator, 400),
    ("POST /v1/jobs/dry-run", Operator, 400),
    ("GET /v1/jobs/{job_id}", Monitor, 404),
    ("POST /v1/jobs/{job_id}/pause", Operator, 404),
    ("POST /v1/jobs/{job_id}/resume", Operator, 404),
    ("POST /v1/jobs/{job_id}/retry", Operator, 404),
    ("POST /v1/jobs/{job_id}/abandon", Operator, 404),
    ("GET /v1/slow", Monitor, 200),
    ("GET /v1/clients", Monitor, 200),
    ("GET /v1/balance", Monitor, 200),
    ("POST /v1/balance", Operator, 400),
    ("GET /v1/balance/plan", Monitor, 200),
    ("GET /v1/balance/explain/{subject}/{id}", Monitor, 200),
    ("GET /v1/keyspaces", Monitor, 200),
    ("GET /v1/keyspaces/{name}", Monitor, 404),
    ("POST /v1/keyspaces", Operator, 400),
    ("POST /v1/keyspaces/{name}/adopt", Operator, 404),
    ("POST /v1/keyspaces/{name}/legacy", Admin, 400),
    ("POST /v1/keyspaces/{name}/detach", Admin, 404),
    ("POST /v1/keyspaces/{name}/attach", Admin, 404),
    ("POST /v1/keyspaces/{name}/history", Admin, 400),
    ("POST /v1/keyspaces/{name}/quota", Operator, 400),
    ("POST /v1/keyspaces/{name}/drop", Admin, 404),
    ("POST /v1/keyspace-policy", Operator, 400),
];

fn example(route: &str) -> String {
    route
        .replace("{folder}/{file}", "app/main.js")
        .replace("{job_id}", "1")
        .replace("{subject}/{id}", "node/1")
        .replace("{port}", "sqs")
        .replace("{name}", "app")
        // Grants do not follow the levels, so `kv.rs` tests them.
        .replace("/kv/scan", "/kv/scan?limit=0")
        .replace("/kv/list", "/kv/list?limit=0")
}

fn is_probe(route: &str) -> bool {
    route == "GET /healthz" || route.starts_with("GET /readyz")
}

/// Calls every route. `refusal` gives the status for a route that the caller may not use.
async fn walk(name: &str, caller: Http, refusal: impl Fn(&str, Level) -> Option<u16>) {
    for &(route, needed, allowed) in RULES {
        let line = example(route);
        let (status, body) = if allowed == 503 { caller.send_once(&line).await } else { caller.send(&line).await };
        assert_eq!(status, refusal(route, needed).unwrap_or(allowed), "{name}: {route}: {body}");
        let is_plain_error = body["error"]["certainty"] == "definite" && body.as_object().unwrap().len() == 1;
        assert!(status == 200 || is_probe(route) || is_plain_error, "{name}: {route}: {body}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_route_admits_exactly_the_callers_of_its_rule() {
    let (cluster, client) = secure_node().await;
    let certified = |user| Http::tls(&cluster, Some(user));
    let nobody = Http::tls(&cluster, None);
    let root = certified("root");
    let mut documented = BTreeSet::new();
    for (path, methods) in root.ok("GET /openapi.json").await["paths"].as_object().unwrap() {
        documented.extend(methods.as_object().unwrap().keys().map(|name| format!("{} {path}", name.to_uppercase())));
    }
    assert_eq!(documented, RULES.iter().map(|rule| rule.0.to_owned()).collect(), "every route needs a rule");

    let bearer = |token: String| nobody.with("authorization", &format!("Bearer {token}"));
    client.create_role("keys", &[Grant::Read("".into()), Grant::Write("".into())]).await.unwrap();
    let admin = bearer(token(&client, "ada", "admin").await);
    let revoked = client.create_token("ada", Duration::from_secs(3_600)).await.unwrap();
    client.revoke_token(&revoked.id).await.unwrap();
    let operator = bearer(token(&client, "olga", "operator").await);
    // A policy that knows this later token also knows the revocation.
    operator.ok("GET /v1/session").await;
    let callers = [
        ("no credentials", nobody.clone(), Anonymous),
        ("a malformed token", bearer("nonsense".to_owned()), Anonymous),
        ("a revoked token", bearer(revoked.token), Anonymous),
        ("the certificate of no user", certified("stranger"), Anonymous),
        ("a user's token", bearer(token(&client, "uma", "keys").await), User),
        ("a monitor's token", bearer(token(&client, "mona", "monitor").await), Monitor),
        ("a monitor's certificate", certified("mona"), Monitor),
        ("an operator's token", operator, Operator),
        ("an administrator's token", admin, Admin),
        ("root", root.clone(), Admin),
        ("a node", certified("node"), Admin),
    ];
    let walks = callers.map(|(name, caller, level)| {
        walk(name, caller, move |_, needed| (level < needed).then_some(if level == Anonymous { 401 } else { 403 }))
    });
    futures::future::join_all(walks).await;
    for (actor, action) in [("olga", "freeze"), ("mona", "unfreeze-failed"), ("(anonymous)", "read-compat-failed")] {
        root.wait_audited(actor, action).await;
    }

    walk("plaintext", Http::plain(&cluster, 1), |route, _| (!is_probe(route)).then_some(400)).await;
    for (name, value) in
        [("host", "other.example"), ("origin", "https://other.example"), ("sec-fetch-site", "cross-site")]
    {
        walk(name, root.with(name, value), |route, _| (!is_probe(route) && route != "GET /metrics").then_some(403))
            .await;
    }
}

//! Prints keyspaces as text or JSON.

use std::io;
use std::time::Duration;

use bytesize::ByteSize;
use drover_client::{Keyspace, KeyspaceState, KeyspacesStatus, Quota, Tries};
use drover_report::json::{self, Bootstrap, Legacy, ServedState, extend, variant, without};
use serde_json::{Value, json};

use crate::cli::compat::format_time;
use crate::cli::output::or_mark;
use crate::cli::{Global, Notation, Output};

pub fn one(global: &Global, output: &mut Output, keyspace: &Keyspace) -> io::Result<()> {
    global.print(output, &summary(global.notation(), keyspace), to_json(global.notation(), keyspace))
}

pub fn list(global: &Global, output: &mut Output, keyspaces: &[Keyspace]) -> io::Result<()> {
    let notation = global.notation();
    if global.json {
        let keyspaces: Vec<_> = keyspaces.iter().map(|keyspace| to_json(notation, keyspace)).collect();
        return output.json(&json!({ "keyspaces": keyspaces }));
    }
    let has_quotas = keyspaces.iter().any(|keyspace| keyspace.quota.is_some());
    let row = |keyspace: &Keyspace| {
        let mut row = vec![
            keyspace.name.clone(),
            keyspace.id.to_string(),
            state(keyspace),
            if keyspace.prefix.is_empty() { "-".to_owned() } else { notation.format(&keyspace.prefix) },
            Legacy::of(keyspace).map_or("-", Legacy::name).to_owned(),
            or_mark("?", keyspace.row_bytes.or(keyspace.approximate_bytes).map(ByteSize)),
        ];
        row.extend(has_quotas.then(|| or_mark("-", keyspace.quota.map(quota))));
        row
    };
    let mut head = vec!["name", "id", "state", "prefix", "legacy", "size"];
    head.extend(has_quotas.then_some("quota"));
    output.table(&head, keyspaces.iter().map(row).collect())
}

pub fn status(global: &Global, output: &mut Output, status: &KeyspacesStatus) -> io::Result<()> {
    let bootstrap = status.bootstrap.clone().unwrap_or_default();
    if global.json {
        let keyspaces: Vec<_> = status.keyspaces.iter().map(|keyspace| to_json(global.notation(), keyspace)).collect();
        let bootstrap = Bootstrap::from(bootstrap);
        return output.json(&json!({ "adopt": status.adopt, "keyspaces": keyspaces, "bootstrap": bootstrap }));
    }
    let phase = variant(bootstrap.state().as_str_name());
    let tries = bootstrap.tries.unwrap_or_default();
    policy(global, output, status.adopt)?;
    output.line(&format!("bootstrap copy of grants: {phase}{}", attempts(&tries)))?;
    status.keyspaces.iter().try_for_each(|keyspace| one(global, output, keyspace))
}

pub fn policy(global: &Global, output: &mut Output, adopt: bool) -> io::Result<()> {
    let default = if adopt { "adopts its prefix" } else { "is an alias of its prefix" };
    global.print(output, &format!("a new keyspace {default} by default"), json!({ "adopt": adopt }))
}

pub fn dropped(global: &Global, output: &mut Output, name: &str, is_gone: bool) -> io::Result<()> {
    let (state, advice) =
        if is_gone { ("dropped", "") } else { ("dropping", "; to follow it: drover keyspace status") };
    global.print(output, &format!("{name}: {state}{advice}"), json!({ "name": name, "state": state }))
}

fn summary(notation: Notation, keyspace: &Keyspace) -> String {
    let prefix = notation.format(&keyspace.prefix);
    let mut parts = vec![state(keyspace)];
    parts.extend(Legacy::of(keyspace).map(|legacy| format!("prefix {prefix} ({})", legacy.name())));
    let served = keyspace.served.clone().unwrap_or_default();
    let history = humantime::format_duration(Duration::from_millis(served.history_ms));
    parts.extend((served.history_ms > 0).then(|| format!("history of up to {history}")));
    parts.extend((served.history_ms == 0 && served.has_own_history).then(|| "history of up to a day".into()));
    parts.extend(keyspace.row_bytes.or(keyspace.approximate_bytes).map(|bytes| format!("about {}", ByteSize(bytes))));
    parts.extend(keyspace.quota.map(|limit| format!("quota {}", quota(limit))));
    parts.extend((keyspace.rows > 0).then(|| format!("versions copied: {}", keyspace.rows)));
    match keyspace.state() {
        KeyspaceState::Switching => parts.push(format!("pausing for up to {} ms", keyspace.max_pause_ms)),
        KeyspaceState::Copying => {
            let cursor = &keyspace.cursor;
            let rate = keyspace.max_bytes_per_second;
            parts.extend((!cursor.is_empty()).then(|| format!("at the key {}", notation.format(cursor))));
            parts.extend((rate > 0).then(|| format!("limited to {}/s", ByteSize(rate))));
        }
        KeyspaceState::Complete if keyspace.holds_gc => parts.push("emptying the prefix".to_owned()),
        _ => {}
    }
    let is_running = keyspace.holds_gc || served.pending || keyspace.state() == KeyspaceState::Dropping;
    let tries = keyspace.tries.as_ref().filter(|_| is_running).map(attempts).unwrap_or_default();
    format!("{}: {}{tries}", keyspace.name, parts.join(", "))
}

fn quota(Quota { bytes, used_bytes, exceeded }: Quota) -> String {
    let used = used_bytes.map_or("counting".to_owned(), |used| format!("{} used", ByteSize(used)));
    format!("{} ({used}{})", ByteSize(bytes), if exceeded { ", exceeded" } else { "" })
}

fn state(keyspace: &Keyspace) -> String {
    match keyspace.served.as_ref().filter(|_| keyspace.state() != KeyspaceState::Dropping) {
        Some(served) => format!("{} ({})", ServedState::from(served).name(), served.protocol),
        None => variant(keyspace.state().as_str_name()) + if keyspace.stalled { " (stalled)" } else { "" },
    }
}

fn attempts(Tries { attempts, last_attempt_unix_ms, last_error }: &Tries) -> String {
    let time = format_time(*last_attempt_unix_ms);
    match attempts {
        0 => String::new(),
        _ if last_error.is_empty() => format!("; attempt {attempts} at {time}"),
        _ => format!("; attempt {attempts} at {time}; last error: {last_error}"),
    }
}

fn to_json(notation: Notation, keyspace: &Keyspace) -> Value {
    let shared = without(json::Keyspace::from(keyspace.clone()), &["keyspace_id", "prefix", "route_prefix", "cursor"]);
    let fields = json!({
        "id": keyspace.id,
        // Null if they are hidden from the caller, where the HTTP API counts no attempts.
        "tries": keyspace.tries.clone().map(json::Tries::from),
        "max_pause_ms": keyspace.max_pause_ms,
        "max_bytes_per_second": keyspace.max_bytes_per_second,
    });
    let mut object = extend(shared, fields);
    for (field, key) in [("prefix", &keyspace.prefix), ("cursor", &keyspace.cursor)] {
        if !key.is_empty() {
            notation.add_json(object.as_object_mut().expect("it was built as an object"), field, key);
        }
    }
    object
}

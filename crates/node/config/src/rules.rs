//! Constraints between settings. A violation names the setting to change and the values involved. A constraint is
//! skipped if any of its settings is invalid.

use std::fmt::Display;
use std::net::IpAddr;
use std::time::Duration;

use super::PORTS;
use super::read::Reader;
use crate::Config;

/// Records every violated constraint.
pub(super) fn check(config: &Config, reader: &mut Reader<'_>) {
    addresses(config, reader);
    etcd(config, reader);
    keyspaces(config, reader);
    tls(config, reader);
    elections(config, reader);
    batches(config, reader);
    storage(config, reader);
    validation(config, reader);
    windows(config, reader);
    s3(config, reader);
    times(config, reader);
    migration(config, reader);
}

fn migration(config: &Config, reader: &mut Reader<'_>) {
    if let Err(why) = config.job_options().check() {
        reader.refuse_constraint("migration.bytes_per_second", &[], why);
    }
}

fn tls(Config { tls, .. }: &Config, reader: &mut Reader<'_>) {
    if tls.insecure && tls.certs_dir.is_some() {
        reader.refuse("tls.insecure", "the node also has a certificate directory; use --insecure or --certs-dir");
    }
    let pair = ["tls.public_cert", "tls.public_cert_key"];
    if tls.public_cert.is_some() != tls.public_cert_key.is_some() {
        let (given, missing) = if tls.public_cert.is_some() { (pair[0], pair[1]) } else { (pair[1], pair[0]) };
        reader.refuse_constraint(given, &[missing], format!("a certificate and its key go together; set {missing}"));
    }
    // A node without ids may have the directory from its last start.
    if tls.stage.is_some() && tls.certs_dir.is_none() && reader.is_given("node.id") {
        reader.refuse_constraint("tls.stage", &["tls.certs_dir"], "a stage needs certificates; set tls.certs_dir");
    }
}

fn addresses(config: &Config, reader: &mut Reader<'_>) {
    for (port, _) in config.ports().filter(|(_, listen)| listen.port() == 0) {
        reader.refuse(port.setting, "clients cannot connect to port 0; choose a port");
    }
    let ports = config.listeners();
    for (index, &(setting, own)) in ports.iter().enumerate().filter(|(_, (_, own))| own.port() != 0) {
        for &(holder, other) in &ports[..index] {
            if own.port() == other.port() && (covers(own.ip(), other.ip()) || covers(other.ip(), own.ip())) {
                let message = format!("{own} is taken by {holder} ({other}); use another port");
                reader.refuse_constraint(setting, &[holder], message);
            }
        }
    }
}

fn etcd(config: &Config, reader: &mut Reader<'_>) {
    if let Some(step) = config.etcd.timestamp_step.filter(|step| !step.is_power_of_two()) {
        reader.refuse("etcd.timestamp_step", format!("{step} is not a power of two, such as 16 or 512"));
    }
}

fn keyspaces(config: &Config, reader: &mut Reader<'_>) {
    let mut taken: Vec<(&str, String)> = Vec::new();
    for (port, served) in PORTS.iter().flat_map(|port| port.serves.iter().map(move |served| (port, served))) {
        let names = served.names(config);
        if let Err(why) = names.iter().rev().try_for_each(|name| drover_catalog::keyspace::check_name(name)) {
            reader.refuse(served.setting, format!("with a database's number, {why}"));
        } else if (port.listen)(config).is_some() {
            if let Some((other, name)) = taken.iter().find(|(_, name)| names.contains(name)) {
                let message = format!("the keyspace {name:?} is taken by {other}; use another name");
                reader.refuse_constraint(served.setting, &[other], message);
            }
            taken.extend(names.into_iter().map(|name| (served.setting, name)));
        }
    }
}

/// Whether a listener on `bound` also takes its port on `other`. The IPv6 wildcard includes IPv4.
fn covers(bound: IpAddr, other: IpAddr) -> bool {
    let bound = bound.to_canonical();
    let other = other.to_canonical();
    bound == other || (bound.is_unspecified() && (bound.is_ipv6() || other.is_ipv4()))
}

fn elections(Config { raft, .. }: &Config, reader: &mut Reader<'_>) {
    let min = ("raft.election_min_ms", raft.election_min);
    let margin = ("raft.lease_margin_ms", raft.lease_margin);
    let max = ("raft.election_max_ms", raft.election_max);
    let two_heartbeats = ("twice raft.heartbeat_ms", raft.heartbeat * 2);
    let last_renewal =
        ("raft.election_max_ms minus raft.heartbeat_ms", raft.election_max.saturating_sub(raft.heartbeat));
    at_least(reader, min, two_heartbeats, "a single late heartbeat must not start an election");
    below(reader, min, max, "randomized timeouts prevent split votes");
    below(reader, margin, last_renewal, "a heartbeat must renew the leader's lease before it expires");
}

fn batches(Config { limits, raft, storage, .. }: &Config, reader: &mut Reader<'_>) {
    let key = limits.key_bytes;
    let value = limits.value_bytes;
    let batch = limits.batch_bytes;
    if batch.0 < key.0 + value.0 {
        let why = "the largest value could not be written";
        let message = format!("{batch} is below limits.key_bytes plus limits.value_bytes ({key} + {value}): {why}");
        reader.refuse_constraint("limits.batch_bytes", &["limits.key_bytes", "limits.value_bytes"], message);
    }
    for (setting, bytes, why) in [
        ("raft.max_inflight_bytes", raft.max_inflight_bytes, "the largest request could never be accepted"),
        ("limits.parked_bytes", limits.parked_bytes, "the largest request could never be parked"),
        ("storage.raftlog_queue_bytes", storage.raftlog_queue_bytes, "the largest request could never reach the log"),
    ] {
        at_least_setting(reader, (setting, bytes), ("limits.batch_bytes", batch), why);
    }
}

fn storage(Config { node, raft, storage, .. }: &Config, reader: &mut Reader<'_>) {
    // `Config::fit` sizes the unset one of the cache and the write buffers to suit the other.
    let is_fitted = node.memory.is_some()
        && !(reader.is_given("storage.block_cache_bytes") && reader.is_given("storage.write_buffer_bytes"));
    let buffers = storage.write_buffer_bytes;
    let cache = storage.block_cache_bytes;
    if !is_fitted && buffers.0 > cache.0 / 2 {
        let message = format!(
            "{buffers} is more than half of storage.block_cache_bytes ({cache}), which includes it: too little cache \
             would remain for reads"
        );
        reader.refuse_constraint("storage.write_buffer_bytes", &["storage.block_cache_bytes", "node.memory"], message);
    }
    let log = storage.raftlog_max_bytes;
    let file = storage.raftlog_file_bytes;
    if log.0 / 2 < file.0 {
        let message =
            format!("{log} is below two files of storage.raftlog_file_bytes ({file}): no file could be reclaimed");
        reader.refuse_constraint("storage.raftlog_max_bytes", &["storage.raftlog_file_bytes"], message);
    }
    let purge = raft.purge_batch_entries;
    let snapshot = raft.snapshot_entries;
    if purge > snapshot {
        let message = format!("{purge} is above raft.snapshot_entries ({snapshot}): the log would never be purged");
        reader.refuse_constraint("raft.purge_batch_entries", &["raft.snapshot_entries"], message);
    }
}

fn validation(Config { txn, .. }: &Config, reader: &mut Reader<'_>) {
    let reads = ("txn.max_reads", txn.max_reads);
    let rows = ("txn.max_validated_rows", txn.max_validated_rows);
    let keys = ("txn.max_validated_keys", txn.max_validated_keys);
    at_least_setting(reader, rows, reads, "a transaction that read that many one-row ranges could not commit");
    at_least_setting(reader, keys, rows, "each row has a key");
}

fn windows(Config { server, .. }: &Config, reader: &mut Reader<'_>) {
    let connection = ("server.http2_connection_window_bytes", server.http2_connection_window_bytes);
    let stream = ("server.http2_stream_window_bytes", server.http2_stream_window_bytes);
    at_least_setting(reader, connection, stream, "one request could block all others");
}

/// A setting's path and value.
type Named<T> = (&'static str, T);

fn at_least_setting<T: Ord + Display>(reader: &mut Reader<'_>, setting: Named<T>, bound: Named<T>, why: &str) {
    let (path, value) = setting;
    let (other, least) = bound;
    if value < least {
        reader.refuse_constraint(path, &[other], format!("{value} is below {other} ({least}): {why}"));
    }
}

/// The S3 port's rows and transactions have fixed sizes.
fn s3(config: &Config, reader: &mut Reader<'_>) {
    let limits = &config.limits;
    let txn = &config.txn;
    for (setting, holds, least) in [
        ("limits.key_bytes", limits.key_bytes.0 >= 3 << 10, "3KiB for an upload to the longest key"),
        ("limits.value_bytes", limits.value_bytes.0 >= 512 << 10, "512KiB for a chunk of an object"),
        ("limits.batch_bytes", limits.batch_bytes.0 >= 1 << 20, "1MiB to write a chunk together with its object"),
        ("txn.max_mutations", txn.max_mutations >= 100, "100 to delete an object's chunks"),
        ("txn.max_reads", txn.max_reads >= 100, "100 for its transactions"),
    ] {
        if !holds && config.s3.listen.is_some() {
            let message = format!("the S3 port needs at least {least}; raise this limit, or turn off s3.listen");
            reader.refuse_constraint(setting, &["s3.listen"], message);
        }
    }
}

fn times(Config { limits, oracle, storage, .. }: &Config, reader: &mut Reader<'_>) {
    let ahead = ("oracle.ceiling_ahead_ms", oracle.ceiling_ahead);
    let two_renewals = ("twice oracle.ceiling_renew_ms", oracle.ceiling_renew * 2);
    let step = ("oracle.max_clock_step_ms", oracle.max_clock_step);
    let retention = ("storage.gc_retention_ms", storage.gc_retention);
    let deadline = ("limits.default_deadline_ms", limits.default_deadline);
    at_least(reader, ahead, two_renewals, "a single late renewal must not stall the oracle");
    at_least(reader, step, ahead, "advancing to a failed leader's ceiling must not count as a clock error");
    at_least(reader, retention, deadline, "a request's snapshot must stay readable until its deadline");
}

/// A bound: its description, which names the settings it derives from, and its value.
type Bound = (&'static str, Duration);

fn at_least(reader: &mut Reader<'_>, setting: Named<Duration>, bound: Bound, why: &str) {
    if setting.1 < bound.1 {
        refuse(reader, setting, "below", bound, why);
    }
}

fn below(reader: &mut Reader<'_>, setting: Named<Duration>, bound: Bound, why: &str) {
    if setting.1 >= bound.1 {
        refuse(reader, setting, "not below", bound, why);
    }
}

fn refuse(reader: &mut Reader<'_>, setting: Named<Duration>, how: &str, bound: Bound, why: &str) {
    let text = humantime::format_duration;
    let (words, value) = bound;
    let settings: Vec<_> = words.split(' ').filter(|word| word.contains('.')).collect();
    let message = format!("{} is {how} {words} ({}): {why}", text(setting.1), text(value));
    reader.refuse_constraint(setting.0, &settings, message);
}

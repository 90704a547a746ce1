//! `CONFIG`, which describes the node in Redis's terms. It changes only the slow log and keyspace notifications.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use drover_front::{Operation, Privilege, SlowLog};

use super::{require, slow, unknown_subcommand, unsupported};
use crate::args::parse_integer;
use crate::notify::Flags;
use crate::{Args, Client, Error, Node, Reply, Result, databases, glob};

/// Parameters that tune Redis's layout in memory, with its defaults. Any value is accepted and ignored.
const LAYOUT: [(&str, i64); 14] = [
    ("hash-max-listpack-entries", 512),
    ("hash-max-listpack-value", 64),
    ("hash-max-ziplist-entries", 512),
    ("hash-max-ziplist-value", 64),
    ("list-compress-depth", 0),
    ("list-max-listpack-size", -2),
    ("list-max-ziplist-size", -2),
    ("set-max-intset-entries", 512),
    ("stream-node-max-bytes", 4096),
    ("stream-node-max-entries", 100),
    ("zset-max-listpack-entries", 128),
    ("zset-max-listpack-value", 64),
    ("zset-max-ziplist-entries", 128),
    ("zset-max-ziplist-value", 64),
];
const SLOWER_THAN: &str = "slowlog-log-slower-than";
const EVENTS: &str = "notify-keyspace-events";
const MAX_LEN: &str = "slowlog-max-len";
/// Bounds the time that `CONFIG GET` spends on patterns.
const MAX_PATTERN_BYTES: usize = 16 << 10;
const HELP: [&str; 4] = [
    "CONFIG <subcommand> [<arg> ...]. Subcommands are:",
    "GET <pattern> ...",
    "RESETSTAT",
    "SET <parameter> <value> ..., which accepts only slowlog-*, notify-keyspace-events and current values",
];

/// A parameter that `CONFIG SET` accepts only with its current value. `why` explains the refusal of any other.
struct FixedParameter {
    name: &'static str,
    value: String,
    why: &'static str,
}

fn fixed_parameters(node: &Node) -> [FixedParameter; 13] {
    const DURABLE: &str = "Drover syncs every write to a majority's logs; use `drover backup` for snapshots";
    const NO_EVICTION: &str = "Drover keeps data on disk and never evicts a key";
    const METRICS: &str = "use Drover's metrics";
    let fixed = |name, value: &dyn ToString, why| FixedParameter { name, value: value.to_string(), why };
    [
        fixed("appendfsync", &"always", DURABLE),
        fixed("appendonly", &"yes", DURABLE),
        fixed("cluster-enabled", &"no", "every node serves all keys"),
        fixed("databases", &databases::COUNT, "the number is fixed"),
        fixed("latency-monitor-threshold", &0, METRICS),
        fixed("latency-tracking", &"no", METRICS),
        fixed("maxclients", &node.host.max_clients(), "use the setting server.max_connections"),
        fixed("maxmemory", &0, NO_EVICTION),
        fixed("maxmemory-policy", &"noeviction", NO_EVICTION),
        fixed("port", &node.port(), "use the setting redis.listen"),
        fixed("proto-max-bulk-len", &node.config.limits.value_bytes.0, "use the setting limits.value_bytes"),
        fixed("save", &"", DURABLE),
        fixed("timeout", &0, "Drover does not close idle connections"),
    ]
}

pub(crate) async fn config(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let given = args;
    let subcommand = args.word().ok_or(Error::SYNTAX)?;
    match (subcommand.as_str(), args.len()) {
        ("get", 1..) => get(&client.node, client.session()?.slow_log(), &args).await,
        ("help", 0) => Ok(Reply::array(HELP.map(Reply::simple))),
        ("resetstat", 0) => {
            require(client, Operation::new("CONFIG RESETSTAT", &[Privilege::Operate])).await?;
            client.node.statistics.totals().iter().for_each(|(_, total)| total.store(0, Ordering::Relaxed));
            Ok(Reply::OK)
        }
        ("set", 2..) => set(client, args).await,
        ("get" | "help" | "resetstat" | "set", _) => Err(Error::arity(&format!("config|{subcommand}"))),
        ("rewrite", _) => Err(unsupported("CONFIG", &subcommand)),
        _ => Err(unknown_subcommand("CONFIG", &given[0])),
    }
}

async fn get(node: &Node, log: &SlowLog, patterns: &[Bytes]) -> Result<Reply> {
    if patterns.iter().map(|pattern| pattern.len() + 1).sum::<usize>() > MAX_PATTERN_BYTES {
        return Err(Error::new(format_args!("the patterns may have {MAX_PATTERN_BYTES} bytes in all")));
    }
    let events = node.notifications.active(node).await.unwrap_or(node.notifications.cached()).flags.text();
    let patterns: Vec<_> = patterns.iter().map(|pattern| pattern.to_ascii_lowercase()).collect();
    let layout = LAYOUT.map(|(name, value)| (name, value.to_string()));
    let threshold = log.threshold().map_or(-1, |threshold| threshold.as_micros() as i64);
    let live = [(SLOWER_THAN, threshold.to_string()), (MAX_LEN, log.capacity().to_string()), (EVENTS, events)];
    let all = fixed_parameters(node).into_iter().map(|fixed| (fixed.name, fixed.value)).chain(live).chain(layout);
    let wanted = all.filter(|(name, _)| patterns.iter().any(|pattern| glob::matches(pattern, name.as_bytes())));
    Ok(Reply::Map(wanted.map(|(name, value)| (Reply::bulk(name), Reply::bulk(value))).collect()))
}

/// Changes all parameters or none.
async fn set(client: &Client, mut args: Args<'_>) -> Result<Reply> {
    let fixed_parameters = fixed_parameters(&client.node);
    let mut threshold = None;
    let mut capacity = None;
    let mut flags = None;
    while let Some(name) = args.word() {
        let value = args.next()?;
        let why = match fixed_parameters.iter().find(|fixed| fixed.name == name) {
            Some(fixed) if value.eq_ignore_ascii_case(fixed.value.as_bytes()) => continue,
            Some(fixed) => fixed.why,
            None if name == "requirepass" => "Drover authenticates with TLS and tokens; see `drover help token`",
            None if name == EVENTS => match Flags::parse(value).map(|parsed| flags = Some(parsed)) {
                Ok(()) => continue,
                Err(why) => why,
            },
            None if name == SLOWER_THAN => match parse_integer(value) {
                Some(micros @ -1..) => {
                    threshold = Some(u64::try_from(micros).ok().map(Duration::from_micros));
                    continue;
                }
                _ => "argument must be a number of microseconds, or -1",
            },
            None if name == MAX_LEN => match parse_integer(value).map(usize::try_from) {
                Some(Ok(entries @ ..=SlowLog::MAX_ENTRIES)) => {
                    capacity = Some(entries);
                    continue;
                }
                _ => "argument must be between 0 and 10000 inclusive",
            },
            None if LAYOUT.iter().all(|(known, _)| *known != name) => "Drover does not support this parameter",
            None if parse_integer(value).is_none() => "argument couldn't be parsed into an integer",
            None => continue,
        };
        return Err(Error::new(format_args!("CONFIG SET failed (possibly related to argument '{name}') - {why}")));
    }
    if let Some(flags) = flags {
        client.node.notifications.set(client, flags).await?;
    }
    if threshold.is_some() || capacity.is_some() {
        require(client, slow::CHANGE).await?;
        let log = client.session()?.slow_log();
        log.set_threshold(threshold.unwrap_or(log.threshold()));
        log.set_capacity(capacity.unwrap_or(log.capacity()));
    }
    Ok(Reply::OK)
}

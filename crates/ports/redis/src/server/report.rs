//! `INFO`, for this node. `key_counts` supplies the section `Keyspace`.

use std::sync::atomic::Ordering;

use drover_front::Session;

use super::key_counts;
use crate::{Args, Client, Node, Reply, Result};

/// Returns the lines of a section, given whether the connection is in Sentinel mode.
type Section = fn(&Node, bool) -> String;

const SECTIONS: [(&str, Section); 7] = [
    ("Server", server),
    ("Clients", clients),
    ("Memory", memory),
    ("Persistence", |_, _| {
        "loading:0\nrdb_bgsave_in_progress:0\naof_enabled:1\naof_rewrite_in_progress:0\n".to_owned()
    }),
    ("Stats", stats),
    // Every node accepts writes, and no replica uses Redis's replication.
    ("Replication", |_, _| "role:master\nconnected_slaves:0\n".to_owned()),
    ("Cluster", |_, _| "cluster_enabled:0\n".to_owned()),
];

pub(crate) async fn info(client: &mut Client, args: Args<'_>) -> Result<Reply> {
    report(&client.node, client.session()?, client.is_sentinel == Some(true), args).await
}

/// `INFO` without a connection, which a script lacks.
pub(crate) async fn report(node: &Node, session: &Session, is_sentinel: bool, args: Args<'_>) -> Result<Reply> {
    let is_named = |name: &str| args.iter().any(|arg| arg.eq_ignore_ascii_case(name.as_bytes()));
    let wants_all = args.is_empty() || ["all", "default", "everything"].into_iter().any(is_named);
    let wanted = SECTIONS.iter().filter(|(name, _)| wants_all || is_named(name));
    let mut sections: Vec<_> = wanted.map(|(name, lines)| format!("# {name}\n{}", lines(node, is_sentinel))).collect();
    if wants_all || is_named("keyspace") {
        sections.push(format!("# Keyspace\n{}", key_counts::section(node, session, is_named("keyspace")).await?));
    }
    Ok(Reply::Verbatim(sections.join("\n").replace('\n', "\r\n").into()))
}

fn server(node: &Node, is_sentinel: bool) -> String {
    let redis_version = node.config.redis.version.as_str();
    let mode = if is_sentinel { "sentinel" } else { "standalone" };
    let version = env!("CARGO_PKG_VERSION");
    let cluster = node.config.cluster.id;
    let uptime = node.started.elapsed().as_secs();
    let id = node.config.node.id;
    let bits = usize::BITS;
    let port = node.port();
    let days = uptime / 86_400;
    let keyspace =
        node.config.redis.keyspace.as_ref().map_or(drover_types::protocols::REDIS.name, |name| name.as_str());
    format!(
        "redis_version:{redis_version}\nredis_mode:{mode}\nserver_name:drover\ndrover_version:{version}\n\
         drover_cluster:{cluster}\ndrover_node:{id}\ndrover_keyspace:{keyspace}\narch_bits:{bits}\ntcp_port:{port}\n\
         uptime_in_seconds:{uptime}\nuptime_in_days:{days}\n"
    )
}

fn clients(node: &Node, _: bool) -> String {
    let entries = node.clients.open();
    let limit = node.host.max_clients();
    let blocked = entries.iter().filter(|entry| entry.is_blocked()).count();
    format!("connected_clients:{}\nmaxclients:{limit}\nblocked_clients:{blocked}\n", entries.len())
}

fn memory(_: &Node, _: bool) -> String {
    let used = drover_front::metrics::resident_bytes().map(|bytes| {
        let mebibytes = bytes as f64 / f64::from(1 << 20);
        format!("used_memory:{bytes}\nused_memory_human:{mebibytes:.2}M\nused_memory_rss:{bytes}\n")
    });
    used.unwrap_or_default() + "maxmemory:0\nmaxmemory_policy:noeviction\n"
}

fn stats(node: &Node, _: bool) -> String {
    let totals = node.statistics.totals().map(|(name, total)| format!("{name}:{}\n", total.load(Ordering::Relaxed)));
    totals.concat() + "evicted_keys:0\n"
}

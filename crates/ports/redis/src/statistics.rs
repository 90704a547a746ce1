//! Counts commands, for Prometheus and for `INFO`.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};

use drover_front::metrics::{MethodMetrics, Metrics, OpenCall};
use rustc_hash::FxHashMap;

use crate::{PROTOCOL, Reply, table};

const UNKNOWN: &str = "unknown";
/// The error codes that are used as metric labels. A script can make up others, which count as `ERR`.
const CODES: [&str; 10] =
    ["BUSY", "EXECABORT", "LOADING", "NOAUTH", "NOPERM", "NOSCRIPT", "OOM", "TRYAGAIN", "WRONGPASS", "WRONGTYPE"];

pub(crate) struct Statistics {
    metrics: Arc<Metrics>,
    /// A command gets its series on first use, since most are never used.
    methods: FxHashMap<&'static str, OnceLock<Arc<MethodMetrics>>>,
    connections: AtomicU64,
    commands: AtomicU64,
    errors: AtomicU64,
}

/// A command between its arrival and its reply.
pub(crate) struct Call {
    pub name: &'static str,
    open: OpenCall,
}

impl Statistics {
    pub fn new(metrics: Arc<Metrics>) -> Self {
        let names = table::all().iter().map(|spec| spec.name).chain([UNKNOWN]);
        let (connections, commands, errors) = Default::default();
        Self { metrics, methods: names.map(|name| (name, OnceLock::new())).collect(), connections, commands, errors }
    }

    pub fn count_connection(&self) {
        self.connections.fetch_add(1, Relaxed);
    }

    pub fn start(&self, name: &[u8]) -> Call {
        let name = table::find(name).map_or(UNKNOWN, |spec| spec.name);
        Call { name, open: self.methods[name].get_or_init(|| self.metrics.protocols.method(PROTOCOL, name)).start() }
    }

    pub fn finish(&self, call: Call, reply: &Reply) {
        self.commands.fetch_add(1, Relaxed);
        if let Reply::Error(line) = reply {
            self.errors.fetch_add(1, Relaxed);
            let first = line.split(|byte| *byte == b' ').next();
            call.open.fail(CODES.into_iter().find(|code| first == Some(code.as_bytes())).unwrap_or("ERR"));
        }
    }

    /// The counters, with their names in `INFO`.
    pub fn totals(&self) -> [(&'static str, &AtomicU64); 3] {
        [
            ("total_connections_received", &self.connections),
            ("total_commands_processed", &self.commands),
            ("total_error_replies", &self.errors),
        ]
    }
}

//! Copies the catalog's audit events and the node's own events to `log.audit_file`, as lines of JSON.
//!
//! No request waits for the file. While it is blocked, events collect in the catalog and in the node's [`LocalEvents`].
//! Both are bounded, and a `gap` line counts what they have dropped. The node's status has a warning meanwhile.
//!
//! The file `audit-cursor` in the data directory holds the cluster's id and the number of the last event that was copied.
//! It is written after the lines, so a crash can repeat an event but not skip one.

mod file;

use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use drover_coordinator::Coordinator;
use drover_datadir::{DataDir, durable};
use drover_front::audit::{Batch, LocalEvents};
use drover_seams::blocking;
use drover_types::Error;
use drover_wire::proto::v1::AuditEvent;
use serde_json::{Value, json};
use tokio_util::sync::CancellationToken;

use super::NodeError;
use crate::services::read_audit;
use crate::status::Nodes;

const CURSOR: &str = "audit-cursor";
const INTERVAL: Duration = Duration::from_secs(1);
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a write may take before the node warns of it.
const STALL_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a stopping node waits for the last write.
pub const LAST_WRITE_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone)]
pub struct Exporter {
    path: PathBuf,
    data: Arc<DataDir>,
    /// The number of the last catalog event that is in the file or in `unwritten`.
    cursor: u64,
    unwritten: String,
}

impl Exporter {
    /// Fails if the file cannot be opened. Starts from the oldest event if the cursor is missing, damaged or from before
    /// a recovery.
    pub fn open(path: PathBuf, data: Arc<DataDir>) -> Result<Self, NodeError> {
        file::check(&path).map_err(NodeError::io("cannot open log.audit_file"))?;
        let saved = fs::read_to_string(data.root().join(CURSOR)).unwrap_or_default();
        let cursor = saved.strip_prefix(&data.identity().cluster.to_string()).and_then(|seq| seq.trim().parse().ok());
        Ok(Self { path, data, cursor: cursor.unwrap_or(0), unwritten: String::new() })
    }

    /// Writes once per second, and once more after `stop`.
    pub async fn run(mut self, nodes: Arc<Nodes>, local: Arc<LocalEvents>, stop: CancellationToken) {
        let coordinator = nodes.view().front.coordinator();
        let mut is_last = false;
        let warn = |why: Option<String>| {
            let advice = "the node keeps a limited number of events, and writes them once you have corrected that";
            nodes.repairs.warn("audit", why.map(|why| format!("cannot write log.audit_file: {why}; {advice}")));
        };
        while !is_last {
            is_last = tokio::time::timeout(INTERVAL, stop.cancelled()).await.is_ok();
            if self.unwritten.is_empty() || is_last {
                match stop.run_until_cancelled(read_after(coordinator, self.cursor)).await {
                    Some(Ok(events)) => events.into_iter().for_each(|event| self.add_cluster_event(event)),
                    Some(Err(error)) if !error.is_transient() => tracing::warn!(%error, "cannot read the audit log"),
                    // A later round or the next start finds the events.
                    _ => {}
                }
                self.add_local_events(local.take());
            }
            let this = self.clone();
            let mut writing = pin!(blocking::aside(move || this.write()));
            let written = match tokio::time::timeout(STALL_TIMEOUT, &mut writing).await {
                Ok(written) => written,
                Err(_) => {
                    warn(Some("a write does not finish, so its reader or its disk has stalled".to_owned()));
                    writing.await
                }
            };
            let written = written.unwrap_or_else(|error| Err(io::Error::other(error)));
            if written.is_ok() {
                self.unwritten = String::new();
            }
            warn(written.err().map(|error| error.to_string()));
        }
    }

    fn add_cluster_event(&mut self, AuditEvent { seq, at_unix_ms, actor, action, subject, details }: AuditEvent) {
        let time = UNIX_EPOCH + Duration::from_millis(at_unix_ms);
        let first = self.cursor + 1;
        if seq > first {
            let details = format!("the catalog no longer has events {first} to {}", seq - 1);
            tracing::warn!(details, "log.audit_file has a gap");
            self.add(time, json!({"action": "gap", "subject": "cluster", "details": details, "count": seq - first}));
        }
        self.add(time, json!({"seq": seq, "actor": actor, "action": action, "subject": subject, "details": details}));
        self.cursor = seq;
    }

    fn add_local_events(&mut self, batch: Batch) {
        for (event, time, count) in batch.events {
            let line = json!({
                "actor": event.actor, "action": event.action, "subject": event.subject, "details": event.details,
                "address": event.address, "count": count,
            });
            self.add(time, line);
        }
        if batch.lost > 0 {
            self.add(SystemTime::now(), json!({"action": "gap", "subject": "node", "count": batch.lost}));
        }
    }

    fn add(&mut self, time: SystemTime, mut line: Value) {
        line["time"] = humantime::format_rfc3339_millis(time).to_string().into();
        line["cluster"] = self.data.identity().cluster.to_string().into();
        line["node"] = self.data.identity().node.0.into();
        self.unwritten += &format!("{}\n", drover_types::escape_json_controls(&line.to_string()));
    }

    /// Without events it only checks the file, so that a fault shows before an event depends on it.
    fn write(&self) -> io::Result<()> {
        if self.unwritten.is_empty() {
            return file::check(&self.path);
        }
        file::append(&self.path, &self.unwritten)?;
        let cursor = format!("{} {}\n", self.data.identity().cluster, self.cursor);
        if let Err(error) = durable::write(&self.data.root().join(CURSOR), cursor.as_bytes()) {
            tracing::info!(%error, "cannot save the audit cursor, so a restart may repeat events");
        }
        Ok(())
    }
}

/// The retained events after `cursor`. The catalog lists only its newest events, so the first read finds how many.
async fn read_after(coordinator: &Coordinator, cursor: u64) -> Result<Vec<AuditEvent>, Error> {
    let mut limit = 1;
    let deadline = Instant::now() + READ_TIMEOUT;
    loop {
        let mut events = read_audit(coordinator, limit, deadline).await?;
        let missing = events.last().map_or(0, |newest| newest.seq.saturating_sub(cursor));
        if missing <= u64::from(limit) || events.len() < limit as usize {
            events.retain(|event| event.seq > cursor);
            return Ok(events);
        }
        // Ask for more, because events may arrive meanwhile.
        limit = u32::try_from(2 * missing).unwrap_or(u32::MAX);
    }
}

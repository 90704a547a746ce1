//! Opens the Raft log at a start, and replaces it if it is damaged, missing or [distrusted](super::trust).
//!
//! Such a node has forgotten votes and acknowledgements, so it gives up all of its replicas. It then starts as usual and
//! reports them as stopped, and the planner replaces them.
//!
//! # Invariants
//!
//! - Nothing changes until the evidence is proof or has lasted, and each of the node's groups can commit without it.
//!   Until then, a late volume may arrive, and the operator can still put the log back or recover the cluster.
//! - The log is examined once more after the cluster has answered. An I/O error is never evidence: the node exits.
//! - The replica ids that the node gives up come from the catalog, because its disk may not know them all.

mod survey;

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

use drover_config::Config;
use drover_datadir::untrusted::{Cause, Untrusted};
use drover_datadir::{DataDir, log_reset, offline};
use drover_guards::{self as guards, Guard, Place, crash_point};
use drover_raftlog::{LogDir, LogError, NodeLog};
use drover_seams::{blocking, is_simulated};
use drover_transport::Stamps;
use drover_types::healing::{Finding, Grade};
use drover_types::{ClusterId, GroupId, ReplicaId};
use futures::StreamExt;
use survey::Survey;

use super::trust::OUTDATED;
use super::trust::table::{self, Cluster, StartVerdict};
use super::{NodeError, OpenLog, Ports, duplicate, open_raftlog, seeds};
use crate::lifecycle::Shutdown;
use crate::listen::Incoming;
use crate::status::Check;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// The evidence that an unmounted volume produces. The node acts on it only if the planner will replace its replicas.
const MISSING: &str = "the Raft log of this node is missing";
const ADVICE: &str = "nothing was changed. If files were only moved or unmounted, and there is no file REVERTED, put \
    them back. If a majority is lost for good, stop all nodes and use `drover recover` as \
    docs/operating/recovery.md describes";

/// Returns the log and its state before it was opened, or `None` if shutdown was requested while the node waited.
pub(super) async fn open_log(
    config: &Config,
    data: &DataDir,
    open: OpenLog,
    ports: &mut Ports,
    shutdown: &Shutdown,
) -> Result<Option<(NodeLog, LogDir)>, NodeError> {
    let mut first = Some(open);
    let mut opener = move || -> OpenLog { first.take().unwrap_or_else(|| Box::new(NodeLog::open)) };
    let seeds = seeds(config, data);
    let started = Instant::now();
    let mut finding = Finding::default();
    let mut last_message = String::new();
    // The evidence of the last round, and the survey that allowed acting on it.
    let mut before: Option<(String, Option<Survey>)> = None;
    loop {
        let began = Instant::now();
        blocking::here(|| data.check_ownership())?;
        let Evidence { grade, text } = match blocking::here(|| find_damage(data.root(), config.cluster.id))? {
            Some(evidence) => evidence,
            None => {
                let found = inspect(data.root())?;
                match open_raftlog(config, data, opener()).await {
                    Err(NodeError::Log(error)) => Evidence::of_log(&error).ok_or(error)?,
                    opened => return Ok(Some((opened?, found))),
                }
            }
        };
        // If the evidence is new, start over and examine the log again at once. One failed read can look like damage.
        let Some((_, survey)) = before.replace((text.clone(), None)).filter(|(known, _)| *known == text) else {
            finding.clear();
            continue;
        };
        finding.observe(grade, started.elapsed());
        let cluster = match survey {
            Some(_) => Cluster::CanSpareNode,
            None if seeds.is_empty() => Cluster::Unknown,
            None => Cluster::MayNeedNode,
        };
        let verdict = table::at_start(&finding, cluster);
        if let (StartVerdict::GiveUpLog, Some(survey)) = (verdict, survey) {
            let failed = NodeError::io("cannot replace the Raft log");
            blocking::here(|| give_up(data, survey, &text)).map_err(failed)?;
            let log = open_raftlog(config, data, opener()).await?;
            blocking::here(|| log_reset::finish(data.root())).map_err(failed)?;
            tracing::warn!(evidence = %text, "this node gave up its replicas, and rejoins with an empty Raft log");
            return Ok(Some((log, LogDir::Unused)));
        }
        if verdict == StartVerdict::Exit {
            return Err(alone(&text));
        }
        // Pause for longer after a slow attempt, which may have read the whole log.
        let pause = POLL_INTERVAL.max(began.elapsed() * 10);
        let surveying = async {
            let taken = if verdict == StartVerdict::AskCluster {
                survey::take(ports.tls.dialer(), &seeds, data.identity(), text == MISSING).await
            } else {
                Err("the files may still come back".to_owned())
            };
            if let Err(obstacle) = &taken {
                let message = format!("{text}; waiting to rejoin ({obstacle}); {ADVICE}");
                if message != last_message {
                    tracing::warn!("{message}");
                    ports.readiness.set(Check::new("start", false, &message));
                    last_message = message;
                }
                tokio::time::sleep(pause).await;
            }
            taken
        };
        let taken = tokio::select! {
            biased;
            () = shutdown.requested() => return Ok(None),
            taken = surveying => taken,
            never = refuse_connections(&mut ports.grpc) => match never {},
        };
        if let Ok(survey) = taken {
            duplicate::refuse(&duplicate::identify(data), ports.tls.dialer(), &seeds)
                .await
                .map_err(NodeError::Refused)?;
            before = Some((text, Some(survey)));
        }
    }
}

/// Why a log cannot be used.
pub(crate) struct Evidence {
    grade: Grade,
    pub text: String,
}

impl Evidence {
    /// `None` unless the files are wrong or absent. A full disk, a missing permission or an I/O error says nothing about them.
    fn of(error: &io::Error, text: String) -> Option<Self> {
        let is_about_files = matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::NotFound);
        let grade = if error.kind() == ErrorKind::UnexpectedEof { Grade::Proof } else { Grade::of(error) };
        (is_about_files || grade == Grade::Proof).then_some(Self { grade, text })
    }

    fn of_log(error: &LogError) -> Option<Self> {
        Self::of(&error.clone().into(), without_advice(error))
    }
}

pub(super) fn without_advice(error: &LogError) -> String {
    error.to_string().split("; ").next().unwrap_or_default().to_owned()
}

/// Says why the log in `root` cannot be trusted, as far as that shows without opening it.
pub(crate) fn find_damage(root: &Path, cluster: ClusterId) -> Result<Option<Evidence>, NodeError> {
    let failed = NodeError::io("cannot examine the data directory");
    let proof = |text| Ok(Some(Evidence { grade: Grade::Proof, text }));
    match std::fs::read(root.join(offline::REVERTED)) {
        Ok(evidence) => return proof(String::from_utf8_lossy(&evidence).trim().to_owned()),
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        Err(source) => return Err(NodeError::Io { what: "cannot read the REVERTED file", source }),
    }
    // A first start writes these two files after it has created the log. Without them, no log is expected.
    let exists = |name| root.join(name).try_exists().map_err(failed);
    if !exists(offline::IDENTITY)? && !exists(offline::REPLICAS)? {
        return Ok(None);
    }
    match inspect(root) {
        Err(error) => Ok(Some(Evidence::of_log(&error).ok_or(error)?)),
        Ok(LogDir::Nothing) => Ok(Some(Evidence { grade: Grade::Suspicion, text: MISSING.to_owned() })),
        Ok(_) if log_reset::is_superseded(root, cluster).map_err(failed)? => {
            proof(format!("{OUTDATED}a replaced log has reappeared, or a copy has taken its place"))
        }
        Ok(_) => Ok(offline::replicas(root).err().and_then(|error| Evidence::of(&error, error.to_string()))),
    }
}

/// The error of a node that has no cluster to rejoin.
pub(crate) fn alone(evidence: &str) -> NodeError {
    NodeError::Failed(format!("{evidence}; it knows no other node to rejoin (--join names some); {ADVICE}"))
}

fn inspect(root: &Path) -> Result<LogDir, LogError> {
    // A simulated log has no directory.
    if is_simulated() { Ok(LogDir::Unused) } else { NodeLog::inspect(&root.join(offline::RAFTLOG)) }
}

/// Durably takes every old replica out of service. After a crash, the next start repeats this with a new survey.
fn give_up(data: &DataDir, Survey { mut fences, listed }: Survey, evidence: &str) -> io::Result<()> {
    let entries = std::fs::read_dir(data.stores())?.collect::<io::Result<Vec<_>>>()?;
    let stores: BTreeSet<GroupId> = entries.iter().filter_map(|one| one.file_name().to_str()?.parse().ok()).collect();
    // Fail before any change if the log's path is a link to an unmounted volume, where no new log could be created.
    data.raftlog().metadata()?;
    log_reset::begin(data.root(), evidence)?;
    let untrusted = Untrusted::open(data.root())?;
    let cause = if evidence.starts_with(OUTDATED) { Cause::Reverted } else { Cause::LogLost };
    let is_fenced = guards::on(Guard::RejoinFencesNumbers);
    fences.retain(|group, _| is_fenced || stores.contains(group));
    for group in listed.into_iter().filter(|_| is_fenced).chain(stores) {
        // Only a removed group has no fence. Any id will do for it, because its tombstone removes every replica.
        let replica = *fences.entry(group).or_insert(ReplicaId(1));
        untrusted.mark(group, replica, cause, evidence)?;
        // Move the store now. Once the replica's record is gone, a recovery would overlook it in `groups/`.
        untrusted.set_aside(group, replica)?;
        crash_point(Place::RejoinMarked);
    }
    log_reset::set_aside(data.root(), data.identity().cluster, &fences)?;
    Stamps::forgive(&data.raftlog(), UNIX_EPOCH.elapsed().map_or(0, super::millis))
}

/// Closes each new connection, so that clients and peers turn to another node at once.
async fn refuse_connections(port: &mut Incoming) -> ! {
    match port {
        Incoming::Tcp(listener) => loop {
            drop(drover_kit::socket::accept(listener).await);
        },
        Incoming::Simulated(incoming) => while incoming.next().await.is_some() {},
    }
    std::future::pending().await
}

//! Exposes a node whose data directory was restored or copied (`docs/internals/design/0047-identity.md`).
//!
//! A *stamp* is a counter that a node raises durably and then sends to one peer. Every handshake returns the highest one
//! that has arrived. A node that gets back a stamp above its own has lost synced writes, and opens no link. A stamp rises
//! only while its peer is connected, so a restored node cannot catch up with it alone.

mod exchange;
pub(crate) mod file;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::Path;

use drover_guards::{self as guards, Guard};
use drover_seams::files::Anchor;
use drover_types::{Error, NodeId, Reason};
use drover_wire::proto::v1;
use file::Record;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::identities::replace_file;

/// The stamps that a node has sent and received.
#[derive(Debug)]
pub struct Stamps {
    dir: Anchor,
    process: u64,
    /// Never locked during I/O, so that a node with a stalled disk can connect.
    state: Mutex<State>,
    /// The content of the file, locked while it is written.
    saved: Mutex<Record>,
    /// Starts the next round early.
    wake: Notify,
    verdict: watch::Sender<Option<Verdict>>,
    on_exposure: Option<ExposureHandler>,
}

/// See [`Stamps::on_exposure`].
struct ExposureHandler(Box<dyn Fn(&str) -> bool + Send + Sync>);

impl std::fmt::Debug for ExposureHandler {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ExposureHandler")
    }
}

#[derive(Debug, Default)]
struct State {
    record: Record,
    /// The process that sent each peer's last stamp.
    senders: BTreeMap<NodeId, u64>,
    /// The peers that have connected since the last round.
    new: BTreeSet<NodeId>,
}

/// Why this process must not take part in its cluster.
#[derive(Debug, Clone)]
enum Verdict {
    Reverted(Error),
    Duplicate(Error),
}

impl Stamps {
    /// The name of the file. It is in the log's directory, so that every image of the log includes it.
    pub const FILE: &str = "STAMPS";

    /// Reads the stamps in `log_dir`. `process` is a random id of this run of the node. A missing or damaged file counts as
    /// empty, so any peer that has had a stamp exposes the node.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn open(log_dir: &Path, process: u64) -> io::Result<Self> {
        let dir = Anchor::open(log_dir)?;
        let path = log_dir.join(Self::FILE);
        let record = match std::fs::read(&path) {
            Ok(bytes) => Record::from_file(&bytes).unwrap_or_else(|| {
                tracing::warn!(path = %path.display(), "the file is damaged, so peers will distrust this node's log");
                Record::default()
            }),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Record::default(),
            Err(error) => return Err(error),
        };
        dir.check()?;
        let saved = Mutex::new(record.clone());
        let state = Mutex::new(State { record, ..State::default() });
        Ok(Self {
            dir,
            process,
            state,
            saved,
            wake: Notify::new(),
            verdict: watch::Sender::new(None),
            on_exposure: None,
        })
    }

    /// Reports each exposure of this node to `report`, which gets the evidence and must not block. If it returns true,
    /// the node keeps its links. Otherwise the links close for good, and no further exposure is reported.
    #[must_use]
    pub fn on_exposure(self, report: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { on_exposure: Some(ExposureHandler(Box::new(report))), ..self }
    }

    /// Makes the peers accept a node again. It must have durably given up all its replicas.
    ///
    /// # Errors
    /// If the file cannot be read or written.
    pub fn forgive(log_dir: &Path, unix_ms: u64) -> io::Result<()> {
        let stamps = Self::open(log_dir, 0)?;
        stamps.state.lock().record.forgive(unix_ms);
        stamps.save(&[])
    }

    /// Saves what this node has heard, and raises its stamps for `peers`. Blocks on disk I/O.
    fn save(&self, peers: &[NodeId]) -> io::Result<()> {
        let mut saved = self.saved.lock();
        let mut next = self.state.lock().record.clone();
        for peer in peers {
            next.told.insert(peer.0, next.told_to(*peer).saturating_add(1));
        }
        if next != *saved && guards::on(Guard::StampsDurable) {
            // Another directory may have the path. Its own stamps must stay, and a stamp that is saved there is not durable.
            self.dir.check()?;
            replace_file(&self.dir.path().join(Self::FILE), &next.to_file())?;
            self.dir.check()?;
        }
        self.state.lock().record.told.clone_from(&next.told);
        *saved = next;
        Ok(())
    }

    /// Sends a stamp on a new connection at once.
    pub(crate) fn connected(&self, peer: NodeId) {
        self.state.lock().new.insert(peer);
        self.wake.notify_one();
    }

    /// Records a stamp. The first of each process is saved at once, because it outdates any image of the stopped node.
    fn hear(&self, peer: NodeId, process: u64, stamp: u64) {
        let mut state = self.state.lock();
        state.record.heard.entry(peer.0).and_modify(|heard| *heard = stamp.max(*heard)).or_insert(stamp);
        if state.senders.insert(peer, process) != Some(process) {
            self.wake.notify_one();
        }
    }

    /// What this node knows of `peer`.
    pub(crate) fn witness(&self, peer: NodeId) -> v1::Witness {
        let heard = self.state.lock().record.heard.get(&peer.0).copied().unwrap_or(0);
        v1::Witness { process: self.process, heard, duplicate: String::new() }
    }

    /// Checks what `peer` knows of this node. Once a peer has exposed the node, every check fails.
    pub(crate) fn check(&self, peer: NodeId, theirs: Option<&v1::Witness>) -> Result<(), Error> {
        let refusal = |message: String| Error::definite(Reason::WrongNode, message);
        let told = self.state.lock().record.told_to(peer);
        match theirs {
            // An image may include an older binary, which would not check itself.
            None if self.witness(peer).heard > 0 => {
                return Err(refusal(format!("node {peer} runs an older release than its cluster; upgrade it")));
            }
            // A copy is out of date too, but healing it would replace the replicas of its original.
            Some(theirs) if !theirs.duplicate.is_empty() => {
                self.conclude(|| Some(Verdict::Duplicate(refusal(theirs.duplicate.clone()))))
            }
            Some(&v1::Witness { heard, .. }) if heard > told && guards::on(Guard::StampChecked) => {
                self.state.lock().record.exposed_by = heard;
                let evidence = format!(
                    "the log was restored from an older copy, or the disk lost synced writes: node {peer} has received \
                     stamp {heard}, but the last one in the log's directory is {told}"
                );
                self.conclude(|| {
                    let stays = self.on_exposure.as_ref().is_some_and(|ExposureHandler(report)| report(&evidence));
                    (!stays).then(|| Verdict::Reverted(refusal(evidence)))
                });
            }
            Some(_) | None => {}
        }
        match self.verdict.borrow().clone() {
            Some(Verdict::Reverted(error) | Verdict::Duplicate(error)) => Err(error),
            None => Ok(()),
        }
    }

    /// Sets the verdict to the result of `find`, unless there is one already. `find` runs under the verdict's lock, so a
    /// node that is known to be a copy is never reported as restored.
    fn conclude(&self, find: impl FnOnce() -> Option<Verdict>) {
        self.verdict.send_if_modified(|known| {
            if known.is_some() {
                return false;
            }
            *known = find();
            known.is_some()
        });
    }
}

//! Takes the evidence against a running node, and carries out the verdicts of the [table](super::table).

use std::io;
use std::path::Path;
use std::sync::{Arc, Weak};
use std::time::Duration;

use drover_coordinator::GroupDirectory;
use drover_datadir::{DataDir, durable, offline};
use tokio::sync::watch;

use super::restart::Restart;
use super::role::{has_served, is_spare};
use super::table::{self, Evidence, Role, Verdict};
use crate::node::aside;
use crate::node::replicas::{Replicas, Successors};
use crate::status::Nodes;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// The handle through which detectors report. It keeps no file open and no component alive.
#[derive(Clone)]
pub struct Reporter {
    /// Weak, to avoid a cycle: the directory's groups own the transport, whose stamps own a clone of this.
    directory: Weak<GroupDirectory>,
    /// The evidence that this node was restored, once the verdict is that it stays.
    outdated: watch::Sender<Option<String>>,
    restart: watch::Sender<Option<Restart>>,
}

impl Reporter {
    /// Reads whether an earlier run has served from an outdated log. Blocks.
    pub(super) fn load(root: &Path, directory: &Arc<GroupDirectory>) -> io::Result<Self> {
        let saved = durable::if_exists(std::fs::read(root.join(offline::OUTDATED)))?;
        Ok(Self {
            directory: Arc::downgrade(directory),
            outdated: watch::Sender::new(saved.map(|why| String::from_utf8_lossy(&why).into_owned())),
            restart: watch::Sender::new(None),
        })
    }

    /// Decides what follows from `evidence`, and sets that in motion. `why` describes it to the operator. Never blocks.
    pub fn report(&self, evidence: Evidence, why: &str) -> Verdict {
        let is_outdated = self.outdated.borrow().is_some();
        let is_serving = is_outdated || self.directory.upgrade().is_some_and(|directory| has_served(&directory));
        self.decide(evidence, if is_serving { Role::Serving } else { Role::NeverServed }, why)
    }

    /// Whether a verdict has stopped the node. Its replicas then refuse every Raft RPC.
    pub fn is_stopping(&self) -> bool {
        self.restart.borrow().is_some()
    }

    /// Completes once a verdict has stopped the node.
    pub(super) async fn restart(&self) -> Restart {
        wait_until_set(&self.restart).await
    }

    /// Waits until the node is known to be outdated and its groups can spare it, and then makes it give up its log.
    pub(super) async fn retire_when_spare(&self, data: &DataDir, nodes: &Nodes, replicas: &Replicas) {
        let evidence = wait_until_set(&self.outdated).await;
        nodes.repairs.forks.set_outdated();
        tracing::error!(%evidence, "this node has served from an outdated log; it stays until its groups can spare it");
        let path = data.root().join(offline::OUTDATED);
        let text = evidence.clone();
        if let Err(error) = aside(move || durable::write(&path, text.as_bytes())).await {
            tracing::warn!(%error, "cannot record that; if the node restarts, it stops serving at once");
        }
        while !is_spare(nodes).await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let others = nodes.others().into_keys().collect();
        replicas.transfer_leadership(Successors::Staying(&others), TRANSFER_TIMEOUT).await;
        self.decide(Evidence::OldImage, Role::Spare, &evidence);
    }

    fn decide(&self, evidence: Evidence, role: Role, why: &str) -> Verdict {
        let verdict = table::while_running(evidence, role);
        match verdict {
            Verdict::Continue => {}
            Verdict::StayUntilSpare => {
                self.outdated.send_if_modified(|known| known.is_none() && known.replace(why.to_owned()).is_none());
            }
            // The first restart wins, except that proof against the log must reach the next start in any case.
            Verdict::Restart(next) => self.restart.send_modify(|known| {
                if known.is_none() || next.replaces_log() {
                    *known = Some(Restart { next, why: why.to_owned() });
                }
            }),
        }
        verdict
    }
}

async fn wait_until_set<T: Clone>(sender: &watch::Sender<Option<T>>) -> T {
    let value = sender.subscribe().wait_for(Option::is_some).await.ok().and_then(|value| value.clone());
    value.expect("the sender keeps the channel open")
}

#[cfg(test)]
mod tests {
    use super::super::table::NextStart;
    use super::*;

    fn load(root: &Path) -> Reporter {
        Reporter::load(root, &Arc::default()).unwrap()
    }

    #[test]
    fn a_restored_node_that_has_not_served_stops_at_once() {
        let root = tempfile::tempdir().unwrap();
        let reporter = load(root.path());
        assert!(!reporter.is_stopping());
        assert_eq!(reporter.report(Evidence::OldImage, "a stamp"), Verdict::Restart(NextStart::ReplaceOutdatedLog));
        assert!(reporter.is_stopping());
    }

    #[test]
    fn a_restored_node_that_served_before_its_restart_stays() {
        let root = tempfile::tempdir().unwrap();
        std::fs::write(root.path().join(offline::OUTDATED), "a stamp").unwrap();
        let reporter = load(root.path());
        assert_eq!(reporter.report(Evidence::OldImage, "a heartbeat"), Verdict::StayUntilSpare);
        assert!(!reporter.is_stopping());
        assert_eq!(reporter.outdated.borrow().as_deref(), Some("a stamp"));
    }

    #[tokio::test]
    async fn only_proof_against_the_log_overrides_an_earlier_restart() {
        let root = tempfile::tempdir().unwrap();
        let reporter = load(root.path());
        for (evidence, why, expected) in [
            (Evidence::CatalogForked, "first", "first"),
            (Evidence::CatalogForked, "second", "first"),
            (Evidence::OldImage, "proof", "proof"),
            (Evidence::CatalogForked, "last", "proof"),
        ] {
            reporter.report(evidence, why);
            assert_eq!(reporter.restart().await.why, expected);
        }
    }
}

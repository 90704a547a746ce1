//! Selects the nodes that a fault affects.

use std::sync::atomic::Ordering;

use drover_client::{GroupId, JobFilter};
use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, IteratorRandom, SliceRandom};

use super::Nemesis;

/// A selection of nodes by count or current role.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// One random node.
    One,
    /// Fewer than half of the nodes.
    Minority,
    /// More than half of the nodes.
    Majority,
    /// All nodes.
    All,
    /// The leader of a random data group.
    Leader,
    /// The leader of the default group.
    DefaultLeader,
    /// A node that is coordinating a transaction.
    Coordinator,
    /// The leader of a move's source group.
    Source,
    /// The leader of a move's target group.
    Target,
}

impl Target {
    /// All targets.
    pub const ALL: [Target; 9] = [
        Target::One,
        Target::Minority,
        Target::Majority,
        Target::All,
        Target::Leader,
        Target::DefaultLeader,
        Target::Coordinator,
        Target::Source,
        Target::Target,
    ];

    /// Returns the command-line name.
    pub fn name(self) -> &'static str {
        match self {
            Target::One => "one",
            Target::Minority => "minority",
            Target::Majority => "majority",
            Target::All => "all",
            Target::Leader => "leader",
            Target::DefaultLeader => "default-leader",
            Target::Coordinator => "coordinator",
            Target::Source => "source",
            Target::Target => "target",
        }
    }

    /// Looks up a target by name.
    pub fn by_name(name: &str) -> Option<Target> {
        Target::ALL.into_iter().find(|target| target.name() == name)
    }
}

impl Nemesis {
    /// Picks an allowed target and resolves it to nodes. Returns `None` if no node matches.
    pub(super) async fn choose(&self, rng: &mut StdRng) -> Option<(Target, Vec<u64>)> {
        let target = self.next_of(&self.targets).or_else(|| Target::ALL.choose(rng).copied())?;
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(rng);
        let count = nodes.len();
        let chosen = match target {
            Target::One => Some(nodes[..1].to_vec()),
            Target::Minority => Some(nodes[..(count - 1) / 2].to_vec()),
            Target::Majority => Some(nodes[..count / 2 + 1].to_vec()),
            Target::All => Some(nodes),
            Target::Leader => {
                let groups = self.client.groups().await.ok()?.into_iter().map(|group| GroupId(group.group_id));
                let group = groups.filter(|group| *group != GroupId::DEFAULT).choose(rng)?;
                self.cluster.leader(&self.client, group).await.map(|node| vec![node])
            }
            Target::DefaultLeader => self.cluster.leader(&self.client, GroupId::DEFAULT).await.map(|node| vec![node]),
            Target::Coordinator => {
                let coordinators = self.recorder.coordinators();
                nodes.into_iter().find(|node| coordinators.contains(node)).map(|node| vec![node])
            }
            Target::Source => self.ensure_move_leaders(rng).await.ok().flatten().map(|(source, _)| vec![source]),
            Target::Target => self.ensure_move_leaders(rng).await.ok().flatten().map(|(_, target)| vec![target]),
        };
        Some((target, chosen.filter(|nodes| !nodes.is_empty())?))
    }

    /// Picks from `named` round-robin. Returns `None` if it is empty.
    pub(super) fn next_of<T: Copy>(&self, named: &[T]) -> Option<T> {
        let turn = self.turns.fetch_add(1, Ordering::Relaxed);
        named.get(turn.checked_rem(named.len())?).copied()
    }

    /// Picks nodes for a fault that can affect the whole cluster. Without `--target`, it picks all at least half the
    /// time.
    pub(super) async fn choose_several(&self, rng: &mut StdRng) -> Option<Vec<u64>> {
        match self.targets.is_empty() && rng.random_bool(0.5) {
            true => Some(self.cluster.nodes()),
            false => Some(self.choose(rng).await?.1),
        }
    }

    /// Picks one of the target nodes, or any node without `--target`.
    pub(super) async fn choose_one(&self, rng: &mut StdRng) -> Option<u64> {
        let nodes = match self.targets.is_empty() {
            true => self.cluster.nodes(),
            false => self.choose(rng).await?.1,
        };
        nodes.choose(rng).copied()
    }

    /// Returns the source and target leaders of a running move, or `None` if there is no move or no leader.
    pub(super) async fn move_leaders(&self) -> Option<(u64, u64)> {
        let filter = JobFilter { ended: Some(false), ..JobFilter::default() };
        let jobs = self.client.jobs(&filter).await.ok()?;
        let groups = jobs.iter().find_map(|status| status.job.as_ref().map(|job| (job.source_group, job.target_group)));
        let (source, target) = groups?;
        let source = self.cluster.leader(&self.client, GroupId(source)).await?;
        Some((source, self.cluster.leader(&self.client, GroupId(target)).await?))
    }
}

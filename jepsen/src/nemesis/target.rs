//! Whom it meets.

use std::sync::atomic::Ordering;

use drover_client::{GroupId, JobFilter};
use rand::Rng;
use rand::rngs::StdRng;
use rand::seq::{IndexedRandom, SliceRandom};

use super::Nemesis;
use crate::cluster::DATA_GROUPS;

/// Nodes by what they are at the moment.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Target {
    /// Any.
    One,
    /// Less than half of them.
    Minority,
    /// More than half.
    Majority,
    /// All at once.
    All,
    /// Who leads some data group.
    Leader,
    /// Who leads the default group.
    DefaultLeader,
    /// A node through which a client has a transaction under way.
    Coordinator,
    /// Who leads the group that a range moves out of.
    Source,
    /// Who leads the group that it moves into.
    Target,
}

impl Target {
    /// All of them.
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

    /// Its name.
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

    /// The target of this name.
    pub fn by_name(name: &str) -> Option<Target> {
        Target::ALL.into_iter().find(|target| target.name() == name)
    }
}

impl Nemesis {
    /// One of the targets that are allowed, and the nodes that it means now; `None`: there are none.
    pub(super) async fn choose(&self, rng: &mut StdRng) -> Option<(Target, Vec<u64>)> {
        let target = self.next_of(&self.targets).or_else(|| Target::ALL.choose(rng).copied())?;
        let mut nodes = self.cluster.nodes();
        nodes.shuffle(rng);
        let count = nodes.len();
        let group = GroupId(2 + rng.random_range(0..DATA_GROUPS));
        let chosen = match target {
            Target::One => Some(nodes[..1].to_vec()),
            Target::Minority => Some(nodes[..(count - 1) / 2].to_vec()),
            Target::Majority => Some(nodes[..count / 2 + 1].to_vec()),
            Target::All => Some(nodes),
            Target::Leader => self.cluster.leader(&self.client, group).await.map(|node| vec![node]),
            Target::DefaultLeader => self.cluster.leader(&self.client, GroupId::DEFAULT).await.map(|node| vec![node]),
            Target::Coordinator => {
                let coordinators = self.recorder.coordinators();
                nodes.into_iter().find(|node| coordinators.contains(node)).map(|node| vec![node])
            }
            Target::Source => self.ends_of_some_move(rng).await.ok().flatten().map(|(source, _)| vec![source]),
            Target::Target => self.ends_of_some_move(rng).await.ok().flatten().map(|(_, target)| vec![target]),
        };
        Some((target, chosen.filter(|nodes| !nodes.is_empty())?))
    }

    /// The next one of those that were named; `None`: none was.
    pub(super) fn next_of<T: Copy>(&self, named: &[T]) -> Option<T> {
        let turn = self.turns.fetch_add(1, Ordering::Relaxed);
        named.get(turn.checked_rem(named.len())?).copied()
    }

    /// Nodes for what may meet all of them: those that are meant, or if nobody said whom it may meet, sometimes all.
    pub(super) async fn choose_several(&self, rng: &mut StdRng) -> Option<Vec<u64>> {
        match self.targets.is_empty() && rng.random_bool(0.5) {
            true => Some(self.cluster.nodes()),
            false => Some(self.choose(rng).await?.1),
        }
    }

    /// One node, for what meets no more: of those that are meant, or any if nobody said whom it may meet.
    pub(super) async fn choose_one(&self, rng: &mut StdRng) -> Option<u64> {
        let nodes = match self.targets.is_empty() {
            true => self.cluster.nodes(),
            false => self.choose(rng).await?.1,
        };
        nodes.choose(rng).copied()
    }

    /// The leaders of the source and of the target of a move under way; `None`: there is none, or nobody leads.
    pub(super) async fn ends_of_a_move(&self) -> Option<(u64, u64)> {
        let filter = JobFilter { ended: Some(false), ..JobFilter::default() };
        let jobs = self.client.jobs(&filter).await.ok()?;
        let groups = jobs.iter().find_map(|status| status.job.as_ref().map(|job| (job.source_group, job.target_group)));
        let (source, target) = groups?;
        let source = self.cluster.leader(&self.client, GroupId(source)).await?;
        Some((source, self.cluster.leader(&self.client, GroupId(target)).await?))
    }
}

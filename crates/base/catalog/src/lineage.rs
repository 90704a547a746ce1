//! A cluster's identity and what it descends from (`docs/internals/design/0055-history.md`).
//!
//! A configuration file can give two clusters the same id, and a timestamp looks valid on any cluster. So each newly
//! founded cluster gets a random [`HistoryId`], and lists its [`Ancestor`]s. For keys whose rows came from another
//! lineage, a [`Break`] refuses reads at older timestamps, which that lineage may have issued.
//!
//! The code calls this a *lineage*, and keeps *history* for the old versions of keys. Users know a lineage as the
//! cluster's history, so the public types [`ClusterHistory`] and [`HistoryId`] have that name.

use std::str::FromStr;

pub use drover_types::HistoryId;
use drover_types::{CatalogVersion, ClusterId, Interval, KeyspaceId, Timestamp};

use crate::CatalogRefusal;
use crate::keyspace::MAX_KEYSPACES;

/// Older ancestors are forgotten.
pub const MAX_ANCESTORS: usize = 32;
/// The most ranges and held timestamps in all breaks. A restore of every keyspace fits several times.
const MAX_BREAK_ITEMS: usize = 4 * MAX_KEYSPACES;

/// How a lineage came from an ancestor.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Descent {
    /// At least one step was a restore, which may be a drill beside the running ancestor.
    Restore,
    /// A standby was promoted.
    Promotion,
    /// `drover recover` rebuilt the cluster.
    Recovery,
    /// The ancestor is this cluster before it had a history id.
    Upgrade,
}

impl Descent {
    /// The name that operators see.
    pub fn name(self) -> &'static str {
        match self {
            Self::Restore => "restore",
            Self::Promotion => "promotion",
            Self::Recovery => "recovery",
            Self::Upgrade => "upgrade",
        }
    }
}

impl FromStr for Descent {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let all = [Self::Restore, Self::Promotion, Self::Recovery, Self::Upgrade];
        all.into_iter().find(|one| one.name() == text).ok_or_else(|| format!("{text:?} is no kind of descent"))
    }
}

/// A lineage whose data a cluster has taken over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Ancestor {
    /// Its cluster id.
    pub cluster: ClusterId,
    /// Absent if it had none, or if a recovery found no catalog.
    pub id: Option<HistoryId>,
    /// How the data came from it.
    pub descent: Descent,
    /// The cluster took over no write of the ancestor after this timestamp, which is on the ancestor's clock.
    pub until: Timestamp,
}

/// The identity of a cluster, and its ancestors.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ClusterHistory {
    /// The cluster id.
    pub cluster: ClusterId,
    /// Absent below cluster version 0.8.
    pub id: Option<HistoryId>,
    /// Direct and indirect ancestors, newest first.
    pub ancestors: Vec<Ancestor>,
}

impl ClusterHistory {
    /// The lineage of a cluster or a backup from before cluster version 0.8.
    pub fn unknown(cluster: ClusterId) -> Self {
        Self { cluster, id: None, ancestors: Vec::new() }
    }

    /// Whether both have the same ids.
    pub fn is(&self, other: &Self) -> bool {
        (self.cluster, self.id) == (other.cluster, other.id)
    }

    /// The newest entry for `other` among the ancestors.
    pub fn descent_from(&self, other: &Self) -> Option<&Ancestor> {
        self.entries_for(other).next()
    }

    /// Whether this lineage is `other`, or has replaced it. A restore replaces nothing.
    pub fn continues(&self, other: &Self) -> bool {
        self.is(other) || self.entries_for(other).any(|ancestor| ancestor.descent != Descent::Restore)
    }

    /// The ancestor entries that match `other`, newest first.
    ///
    /// An entry without a history id can match a lineage that has one: the ancestor may have got its id after the
    /// backup, or a recovery may have lost the catalog that held it. Such an entry does not match if the list names a
    /// different founding of that cluster, or if `other` descends from this lineage.
    fn entries_for<'a>(&'a self, other: &Self) -> impl Iterator<Item = &'a Ancestor> + use<'a> {
        let cluster = other.cluster;
        let id = other.id;
        let of_cluster = move || self.ancestors.iter().filter(move |one| one.cluster == cluster);
        let is_other_founding = of_cluster().any(|one| one.id.is_some()) && of_cluster().all(|one| one.id != id);
        let is_descendant = other.ancestors.iter().any(|one| (one.cluster, one.id) == (self.cluster, self.id));
        let is_upgraded = other.ancestors.iter().any(|one| one.descent == Descent::Upgrade);
        of_cluster().filter(move |one| {
            let may_lack_id = one.descent == Descent::Recovery || is_upgraded && one.descent != Descent::Upgrade;
            one.id == id || one.id.is_none() && may_lack_id && !is_other_founding && !is_descendant
        })
    }

    /// The ancestors of a lineage that takes over this one's data up to `until`.
    pub fn bequeath(&self, descent: Descent, until: Timestamp) -> Vec<Ancestor> {
        let inherit = |old: &Ancestor| match (descent, old.descent) {
            (Descent::Restore, _) | (_, Descent::Upgrade) => Ancestor { descent, ..*old },
            _ => *old,
        };
        let parent = Ancestor { cluster: self.cluster, id: self.id, descent, until };
        std::iter::once(parent).chain(self.ancestors.iter().map(inherit)).take(MAX_ANCESTORS).collect()
    }
}

/// Keys whose rows came from another lineage, so that its timestamps may not describe them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Break {
    /// The map version that added it.
    pub version: CatalogVersion,
    /// The oldest readable snapshot of these keys. It is `Timestamp::MAX` until the groups refuse requests routed by a
    /// map that lacks this break.
    pub oldest: Timestamp,
    /// User keys. Empty for all keys of all keyspaces.
    pub ranges: Vec<(KeyspaceId, Interval)>,
    /// The timestamps of the holds that existed when the break was added. They stay readable, so that running backups
    /// and their chains can continue.
    pub held: Vec<Timestamp>,
    /// Set by a recovery: the last timestamp that its survivors can have issued. Snapshots up to it stay readable.
    pub readable_until: Option<Timestamp>,
}

impl Break {
    /// A break that refuses every snapshot below `oldest`, of all keys.
    pub fn of_all_keys(version: CatalogVersion, oldest: Timestamp) -> Self {
        Self { version, oldest, ranges: Vec::new(), held: Vec::new(), readable_until: None }
    }

    /// Whether it refuses a snapshot of its keys at `at`.
    pub fn refuses(&self, at: Timestamp) -> bool {
        at < self.oldest && self.readable_until.is_none_or(|until| at > until) && !self.held.contains(&at)
    }

    /// Whether a node may still serve older timestamps.
    pub fn is_pending(&self) -> bool {
        self.oldest == Timestamp::MAX
    }
}

/// The lineage as the catalog stores it. It omits the cluster id, which the catalog does not know.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Lineage {
    /// The history id. Generated at random when the lineage is first read.
    pub id: Option<HistoryId>,
    /// A random secret for encrypting the key bounds of backups. No backup contains it. Absent until a backup first
    /// needs it.
    pub backup_secret: Option<[u8; 32]>,
    /// When the cluster reached [`crate::legacy::LINEAGES`], unless it began there.
    pub upgraded_at: Option<Timestamp>,
    /// Newest first.
    pub ancestors: Vec<Ancestor>,
    /// Oldest first. They are in the route map too.
    pub breaks: Vec<Break>,
}

impl Lineage {
    /// The lineage of the cluster that stores this.
    pub fn of_cluster(&self, cluster: ClusterId) -> ClusterHistory {
        let upgrade = self.upgraded_at.map(|until| Ancestor { cluster, id: None, descent: Descent::Upgrade, until });
        ClusterHistory { cluster, id: self.id, ancestors: self.ancestors.iter().copied().chain(upgrade).collect() }
    }

    /// Adds a pending break.
    pub(crate) fn add_break(
        &mut self,
        version: CatalogVersion,
        ranges: Vec<(KeyspaceId, Interval)>,
        held: Vec<Timestamp>,
    ) {
        self.breaks.push(Break { ranges, held, ..Break::of_all_keys(version, Timestamp::MAX) });
        // Bound the size by merging the two oldest breaks into one that covers all keys. The catalog cannot simply drop
        // a break, because it does not know when every GC safe point has passed it.
        let items = |one: &Break| one.ranges.len() + one.held.len();
        while self.breaks.len() > 1 && self.breaks.iter().map(items).sum::<usize>() > MAX_BREAK_ITEMS {
            self.breaks.remove(0);
            self.breaks[0].ranges.clear();
            self.breaks[0].readable_until = None;
        }
    }
}

/// Changes the [`Lineage`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum LineageCommand {
    /// Sets the id, unless there is one.
    Identify(HistoryId),
    /// Sets the backups' secret, unless there is one.
    DrawSecret([u8; 32]),
    /// Records a restore or a promotion. A standby accepts it only if `follower` is the epoch of its current follower.
    Descend {
        /// Empty if only a part of a backup was restored.
        ancestors: Vec<Ancestor>,
        /// The restored keys, by the name of their keyspace. The end of a promotion adds its own break.
        ranges: Vec<(String, Interval)>,
        follower: Option<u64>,
    },
    /// The keyspace driver reports that, since `at`, the groups refuse route maps that lack the breaks up to `version`.
    Enforced { version: CatalogVersion, at: Timestamp },
}

impl LineageCommand {
    pub(crate) fn check(&self) -> Result<(), CatalogRefusal> {
        let Self::Descend { ancestors, ranges, follower } = self else { return Ok(()) };
        let descent = if follower.is_some() { Descent::Promotion } else { Descent::Restore };
        let why = if ancestors.len() > MAX_ANCESTORS || ranges.len() > 2 * MAX_KEYSPACES {
            "a descent has too many ancestors or ranges"
        } else if ancestors.first().is_some_and(|parent| parent.descent != descent) {
            "a standby's follower records a promotion, and any other caller a restore"
        } else {
            return Ok(());
        };
        Err(CatalogRefusal::BadCommand { why: why.to_owned() })
    }
}

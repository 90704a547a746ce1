//! Plans how a standby writes a new backup's rows while it still keeps the keyspaces of the previous backup.

use drover_catalog::keyspace::FIRST_RANDOM_ID;
use drover_client::Interval;
use serde::{Deserialize, Serialize};

use super::pieces::{Mode, Piece, outside_prefixes};
use crate::format::text;
use crate::{BackupJob, Keyspace};

/// Rows held in a temporary keyspace, because an old keyspace that has yet to be dropped occupies their keyspace name
/// or their prefix.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Staged {
    pub keyspace: String,
    /// The destination keyspace, or `None` for `default`.
    pub to_keyspace: Option<String>,
    #[serde(with = "text")]
    pub keys: Interval,
}

impl Staged {
    /// The `number`th staging keyspace of the round that applies `backup`.
    pub fn new(backup: &BackupJob, number: usize, to_keyspace: Option<String>, keys: Interval) -> Self {
        Self { keyspace: format!("standby-{}-{number}", backup.id), to_keyspace, keys }
    }
}

/// Follows a restore or a promotion that leaves keyspaces [`misnumbered`].
pub const REUSED_IDS_WARNING: &str =
    "the source's keyspace ids may belong to other keyspaces here: restart the gRPC clients that keep one";

/// The keyspaces of the standby whose id the source may have given to another keyspace. They were created before
/// cluster version 0.9, when every cluster counted from 1.
pub fn misnumbered(found: &[Keyspace], backup: &BackupJob) -> Vec<Keyspace> {
    let differs = |old: &Keyspace| backup.keyspaces.iter().any(|new| is_alike(old, new) && old.id != new.id);
    found.iter().filter(|old| old.id < FIRST_RANDOM_ID && differs(old)).cloned().collect()
}

/// Whether the standby's keyspace `old` can become `new`. An adoption cannot be undone.
pub fn is_alike(old: &Keyspace, new: &Keyspace) -> bool {
    let [old_protocol, new_protocol] = [old, new].map(|one| one.served.as_ref().map(|served| &served.protocol));
    (&old.name, &old.prefix, old_protocol) == (&new.name, &new.prefix, new_protocol) && (old.alias || !new.alias)
}

/// The keyspaces of the standby that `backup` lacks.
pub fn unwanted(found: &[Keyspace], backup: &BackupJob) -> Vec<Keyspace> {
    found.iter().filter(|old| !backup.keyspaces.iter().any(|new| is_alike(old, new))).cloned().collect()
}

/// Redirects pieces to temporary keyspaces if a keyspace in `kept` occupies their destination's name or prefix.
pub fn stage(pieces: Vec<Piece>, backup: &BackupJob, kept: &[Keyspace]) -> (Vec<Piece>, Vec<Staged>) {
    let adopted: Vec<_> = kept.iter().filter(|old| old.is_adopted()).cloned().collect();
    let mut direct = Vec::new();
    let mut blocked = Vec::new();
    for piece in pieces {
        let part = |keys: Interval| {
            let keys = keys.intersection(&piece.target)?;
            Some(Piece { stored: keys.clone(), target: keys, ..piece.clone() })
        };
        match backup.keyspaces.iter().find(|new| piece.to_keyspace.as_ref() == Some(&new.name)) {
            Some(new) if kept.iter().any(|old| old.excludes(new)) => blocked.push(piece),
            Some(_) => direct.push(piece),
            None => {
                direct.extend(outside_prefixes(&adopted).into_iter().filter_map(part));
                blocked.extend(adopted.iter().map(|old| Interval::under(&old.prefix)).filter_map(part));
            }
        }
    }
    let mut staged = Vec::new();
    for mut piece in blocked {
        let one = Staged::new(backup, staged.len(), piece.to_keyspace.take(), piece.target.clone());
        piece.to_keyspace = Some(one.keyspace.clone());
        staged.push(one);
        direct.push(Piece { mode: Mode::Compare, ..piece });
    }
    (direct, staged)
}

/// The keyspaces to set up before the rows are written. Existing keyspaces keep their settings, so dropping the new
/// ones undoes the setup.
pub fn reversible(backup: &BackupJob, found: &[Keyspace], staged: &[Staged]) -> Vec<Keyspace> {
    let is_direct = |new: &&Keyspace| staged.iter().all(|one| one.to_keyspace.as_ref() != Some(&new.name));
    let mut all: Vec<_> = backup.keyspaces.iter().filter(is_direct).cloned().collect();
    for new in &mut all {
        let old = found.iter().find(|old| is_alike(old, new));
        (new.alias, new.refuse) = old.map_or((!new.prefix.is_empty(), false), |old| (old.alias, old.refuse));
        if let Some((new, old)) = new.served.as_mut().zip(old.and_then(|old| old.served.as_ref())) {
            new.history_ms = old.history_ms;
        }
    }
    all.extend(staged.iter().map(|one| Keyspace { name: one.keyspace.clone(), ..Keyspace::default() }));
    all
}

#[cfg(test)]
mod tests {
    use drover_client::Timestamp;

    use super::*;
    use crate::Id;

    #[test]
    fn only_a_low_id_that_differs_from_the_sources_is_replaced() {
        let keyspace = |(name, id): (&str, u32)| Keyspace { name: name.into(), id, ..Keyspace::default() };
        let mut backup = BackupJob::new(Id::new(Timestamp::ZERO, 1), "source".into(), Timestamp::ZERO);
        backup.keyspaces = [("same", 1), ("shop", 3), ("random", 4), ("new", FIRST_RANDOM_ID + 9)].map(keyspace).into();
        let found = [("same", 1), ("shop", 2), ("new", 3), ("left", 4), ("random", FIRST_RANDOM_ID + 1)].map(keyspace);
        assert_eq!(Vec::from_iter(misnumbered(&found, &backup).into_iter().map(|one| one.name)), ["shop", "new"]);
    }
}

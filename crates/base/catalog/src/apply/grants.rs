//! Keeps grants consistent with keyspaces.
//!
//! A fallback grant and its conversion allow the same requests, and an edit finds a grant in either form. The bootstrap
//! copy converts the rows as they are when it is applied, so it cannot undo a revocation.

use std::collections::BTreeSet;

use super::Evaluator;
use super::access::{put, unknown};
use crate::CatalogChange;
use crate::access::{AccessRow, Edit, Grant};
use crate::keyspace::{KeyspaceCommand, KeyspaceState, Keyspaces, ServedCommand};

impl Evaluator<'_> {
    /// Gives the grants of an edit the form in which they are stored, or will be.
    pub(super) fn locate_grants(&self, role: &str, edit: &Edit<Grant>) -> Result<Edit<Grant>, String> {
        let keyspaces = self.contents.routes.keyspaces();
        let locate = |grant: &Grant| {
            let stored = self.contents.access.roles.get(role).into_iter().flatten();
            let same: Vec<_> =
                stored.filter(|one| one.converted(keyspaces) == grant.converted(keyspaces)).cloned().collect();
            match edit {
                Edit::Add(_) | Edit::Remove(_) if !same.is_empty() => Ok(same),
                Edit::Remove(_) => Ok(vec![grant.clone()]),
                _ => check_new(grant, keyspaces, matches!(edit, Edit::Put(_))).map(|()| vec![copied(grant, keyspaces)]),
            }
        };
        let grants = edit.items().map(locate).collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect();
        Ok(match edit {
            Edit::Create(_) => Edit::Create(grants),
            Edit::Put(_) => Edit::Put(grants),
            Edit::Add(_) => Edit::Add(grants),
            Edit::Remove(_) => Edit::Remove(grants),
            Edit::Delete => Edit::Delete,
        })
    }

    /// The access rows that change with an accepted keyspace command.
    pub(super) fn grant_changes(&self, command: &KeyspaceCommand) -> Vec<CatalogChange> {
        let keyspaces = self.contents.routes.keyspaces();
        match command {
            KeyspaceCommand::CompleteBootstrap => self.rewrite_grants(|grant| Some(copied(grant, keyspaces))),
            // The keys of an alias stay in `default`, and so do its fallback grants.
            KeyspaceCommand::Drop { name } => {
                self.rewrite_grants(|grant| (copied(grant, keyspaces).keyspace() != Some(name)).then(|| grant.clone()))
            }
            // Only the revision changes, which makes the nodes fetch the keyspaces again.
            KeyspaceCommand::Create { .. }
            | KeyspaceCommand::Served(ServedCommand::Create { .. })
            | KeyspaceCommand::MarkerReserved { .. } => self.rewrite_grants(|grant| Some(grant.clone())),
            _ => Vec::new(),
        }
    }

    fn rewrite_grants(&self, rewrite: impl Fn(&Grant) -> Option<Grant>) -> Vec<CatalogChange> {
        let access = &self.contents.access;
        let roles = access.roles.iter().filter_map(|(name, before)| {
            let after: BTreeSet<_> = before.iter().filter_map(&rewrite).collect();
            (after != *before).then(|| AccessRow::Role(name.clone(), after))
        });
        let revision = (!access.roles.is_empty()).then_some(AccessRow::Revision(access.revision + 1));
        roles.chain(revision).map(put).collect()
    }
}

/// A grant as the bootstrap copy leaves it.
fn copied(grant: &Grant, keyspaces: &Keyspaces) -> Grant {
    match grant.fallback_of(keyspaces) {
        Some(keyspace) if keyspace.state == KeyspaceState::Complete => grant.converted(keyspaces),
        Some(_) | None => grant.clone(),
    }
}

/// An import may have fallback grants of a refused prefix, because its export may precede the bootstrap copy.
fn check_new(grant: &Grant, keyspaces: &Keyspaces, is_import: bool) -> Result<(), String> {
    if let Some(name) = grant.keyspace()
        && keyspaces.named(name).is_none_or(|keyspace| keyspace.state == KeyspaceState::Dropping)
    {
        return Err(unknown("keyspace", name));
    }
    match grant.fallback_of(keyspaces).filter(|keyspace| keyspace.refuse && !is_import) {
        Some(keyspace) => {
            Err(format!("the keys of the grant {grant} have left `default`: use --keyspace {}", keyspace.name))
        }
        None => Ok(()),
    }
}

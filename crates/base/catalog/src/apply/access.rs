//! Changes to users, roles and tokens.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use super::{AuditNote, Decision, Evaluator, PendingReply};
use crate::access::{
    Access, AccessCommand, AccessKey, AccessRow, Edit, Grant, MAX_GRANTS_PER_ROLE, MAX_ROLES, MAX_ROLES_PER_USER,
    MAX_USERS,
};
use crate::{CatalogChange, CatalogRefusal, CatalogReply, CatalogRow, RowKey};

/// The rows to write and their audit event, or why the command is refused.
pub(super) type Outcome = Result<(Vec<CatalogChange>, AuditNote), String>;

/// What differs between editing a user and editing a role.
struct Table {
    noun: &'static str,
    item: &'static str,
    max_entries: usize,
    max_items: usize,
    /// The audit actions for creating, changing and deleting.
    actions: [&'static str; 3],
}

const USERS: Table = Table {
    noun: "user",
    item: "role",
    max_entries: MAX_USERS,
    max_items: MAX_ROLES_PER_USER,
    actions: ["create-user", "change-user", "delete-user"],
};
const ROLES: Table = Table {
    noun: "role",
    item: "grant",
    max_entries: MAX_ROLES,
    max_items: MAX_GRANTS_PER_ROLE,
    actions: ["create-role", "change-role", "delete-role"],
};

impl Evaluator<'_> {
    pub(super) fn access(&self, command: &AccessCommand) -> Result<Decision, CatalogRefusal> {
        let access = &*self.contents.access;
        let outcome = match command {
            AccessCommand::User(name, edit) => edit_user(access, name, edit),
            AccessCommand::Role(name, edit) => {
                self.locate_grants(name, edit).and_then(|edit| edit_role(access, name, &edit))
            }
            AccessCommand::CreateToken(token) => self.create_token(token),
            AccessCommand::RevokeToken(id) => self.revoke_token(*id),
            AccessCommand::ExtendToken { id, ttl_ms } => self.extend_token(*id, *ttl_ms),
            AccessCommand::ImportTokens(tokens) => self.import_tokens(tokens),
        };
        let (rows, note) = outcome.map_err(|why| CatalogRefusal::Access { why })?;
        // The reply to a no-op is recorded too, or a late retry of a grant could undo a revocation.
        let changed = !rows.is_empty();
        let mut plan = self.plan(PendingReply::Ready(CatalogReply::Done { changed }), changed.then_some(note));
        plan.visible = changed;
        plan.rows = rows;
        if let AccessCommand::User(name, Edit::Delete) = command {
            plan.rows.extend(self.end_feeds_of(name));
        }
        plan.rows.extend(changed.then(|| put(AccessRow::Revision(access.revision + 1))));
        plan.decided()
    }
}

impl Table {
    /// The set of `name` after `edit`, or `None` if it is deleted.
    fn edit<T: Ord + Clone + Display>(
        &self,
        entries: &BTreeMap<String, BTreeSet<T>>,
        name: &str,
        edit: &Edit<T>,
    ) -> Result<(Option<BTreeSet<T>>, AuditNote), String> {
        let Table { noun, item, max_entries, max_items, actions: [create, change, delete] } = *self;
        let note = |action, details| AuditNote { action, subject: format!("{noun} {name}"), details };
        let (action, after) = match (edit, entries.get(name)) {
            (Edit::Create(_), Some(_)) => return Err(format!("{noun} {name} already exists")),
            (Edit::Create(_) | Edit::Put(_), None) if entries.len() >= max_entries => {
                return Err(format!("there are {max_entries} {noun}s, which is the limit: delete one first"));
            }
            (Edit::Create(items) | Edit::Put(items), None) => (create, items.clone()),
            (_, None) => return Err(unknown(noun, name)),
            (Edit::Put(items), Some(_)) => (change, items.clone()),
            (Edit::Add(items), Some(before)) => (change, before | items),
            (Edit::Remove(items), Some(before)) => match items.difference(before).next() {
                Some(missing) => return Err(format!("{noun} {name} does not have the {item} {missing}")),
                None => (change, before - items),
            },
            (Edit::Delete, Some(_)) => return Ok((None, note(delete, "deleted".to_owned()))),
        };
        if after.len() > max_items {
            return Err(format!("{noun} {name} would have {} {item}s, and the limit is {max_items}", after.len()));
        }
        let list = after.iter().map(T::to_string).collect::<Vec<_>>().join(", ");
        let details = if after.is_empty() { format!("no {item}s") } else { format!("{item}s: {list}") };
        Ok((Some(after), note(action, details)))
    }
}

fn edit_user(access: &Access, name: &str, edit: &Edit<String>) -> Outcome {
    let (after, note) = USERS.edit(&access.users, name, edit)?;
    if let Some(role) = edit.items().find(|role| !access.has_role(role)) {
        return Err(unknown("role", role));
    }
    let rows = match after {
        Some(roles) if access.users.get(name) == Some(&roles) => Vec::new(),
        Some(roles) => vec![put(AccessRow::User(name.to_owned(), roles))],
        None => {
            let tokens = access.tokens.values().filter(|token| token.user == name);
            let keys = tokens.map(|token| AccessKey::Token(token.id)).chain([AccessKey::User(name.to_owned())]);
            keys.map(delete).collect()
        }
    };
    Ok((rows, note))
}

fn edit_role(access: &Access, name: &str, edit: &Edit<Grant>) -> Outcome {
    let (after, note) = ROLES.edit(&access.roles, name, edit)?;
    let rows = match after {
        Some(grants) if access.roles.get(name) == Some(&grants) => Vec::new(),
        Some(grants) => vec![put(AccessRow::Role(name.to_owned(), grants))],
        None => match access.users.iter().find(|(_, roles)| roles.contains(name)) {
            Some((user, _)) => return Err(format!("role {name} is in use: run `drover user revoke {user} {name}`")),
            None => vec![delete(AccessKey::Role(name.to_owned()))],
        },
    };
    Ok((rows, note))
}

pub(super) fn unknown(noun: &str, name: impl Display) -> String {
    format!("there is no {noun} {name}: see `drover {noun} list`")
}

pub(super) fn put(row: AccessRow) -> CatalogChange {
    CatalogChange::Put(CatalogRow::Access(row))
}

pub(super) fn delete(key: AccessKey) -> CatalogChange {
    CatalogChange::Delete(RowKey::Access(key))
}

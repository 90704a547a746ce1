//! Translates the route keys in pages, errors and lock listings back to user keys.

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_types::{Detail, Error, KeyMapping, KeyspaceId, Reason, escape};

use super::layout::marker_of;
use crate::txn::PreparedTxn;

/// Translates the keys of a page in place.
pub(crate) fn to_user_keys<'k>(mapping: &KeyMapping, keys: impl Iterator<Item = &'k mut Bytes>) -> Result<(), Error> {
    if mapping.stored_prefix().is_empty() {
        return Ok(());
    }
    for key in keys {
        let foreign = || Error::definite(Reason::Internal, "a group returned a key outside of the requested range");
        *key = mapping.user_key(key).ok_or_else(foreign)?;
    }
    Ok(())
}

/// Rewrites the key in an error of a request in `id`. The row of a feed has no user key, and a commit in any keyspace may
/// meet it, so the error describes it instead.
pub(crate) fn with_user_keys(routes: &RouteMap, id: KeyspaceId, mut error: Error) -> Error {
    let (Some(marker), Some(Detail::Key(key))) = (marker_of(routes), error.detail()) else { return error };
    let at = key.start;
    let key = key.clone();
    let feed_rows = escape(&marker.prefix_of(KeyspaceId::FEEDS));
    if error.message.get(key.clone()).is_some_and(|named| named.starts_with(&feed_rows)) {
        error.message.replace_range(key, "the position or consumer of a feed");
        return error.with_detail(None);
    }
    let mut replace = |stored: &[u8], user: &[u8]| {
        let stored = escape(stored);
        let is_found = error.message.get(at..).is_some_and(|rest| rest.starts_with(&stored));
        if is_found {
            error.message.replace_range(at..at + stored.len(), &escape(user));
        }
        is_found
    };
    let keyspaces = routes.keyspaces();
    let prefix_of = |id: KeyspaceId| keyspaces.get(id.0).and_then(|found| found.prefix.as_deref()).unwrap_or_default();
    let _ = match id {
        KeyspaceId::DEFAULT => {
            let mut adopted = keyspaces.prefixed().map(|keyspace| KeyspaceId(keyspace.id));
            replace(marker.escape().stored_prefix(), marker.as_bytes())
                || adopted.any(|id| replace(&marker.prefix_of(id), prefix_of(id)))
        }
        _ => replace(&marker.prefix_of(id), &[]) || replace(prefix_of(id), &[]),
    };
    error.with_detail(None)
}

impl PreparedTxn {
    /// Replaces the route keys with user keys, and returns their keyspace. That is `default` unless one named
    /// keyspace stores all the keys.
    pub fn translate(&mut self, routes: &RouteMap) -> KeyspaceId {
        let Some(marker) = marker_of(routes) else { return KeyspaceId::DEFAULT };
        let decode = |key: &Bytes| marker.decode(key).unwrap_or_else(|| (KeyspaceId::DEFAULT, key.clone()));
        let (first, _) = decode(&self.lock.primary);
        let keyspace = if self.keys.iter().all(|key| decode(key).0 == first) { first } else { KeyspaceId::DEFAULT };
        for key in self.keys.iter_mut().chain([&mut self.lock.primary, &mut self.lock.key]) {
            let (id, user_key) = decode(key);
            if id == keyspace {
                *key = user_key;
            } else if let Some(prefix) = routes.keyspaces().get(id.0).and_then(|found| found.prefix.as_ref()) {
                *key = [&prefix[..], &user_key[..]].concat().into();
            }
        }
        keyspace
    }
}

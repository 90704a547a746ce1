//! Where each keyspace lies among the route keys. Does no I/O.

use std::borrow::Cow;

use bytes::Bytes;
use drover_types::{End, Interval, KeyMapping};

use crate::{Keyspace, KeyspaceState, Route};

/// The keyspaces of one route listing.
#[derive(Debug, Clone, Default)]
pub(crate) struct Locations {
    /// Sorted by prefix. Those that are not empty are disjoint.
    keyspaces: Vec<Keyspace>,
}

/// The prefix of the route keys that a keyspace writes.
pub(super) fn stored_prefix(keyspace: &Keyspace) -> &Bytes {
    match keyspace.state() {
        KeyspaceState::Alias | KeyspaceState::Switching => &keyspace.prefix,
        _ => &keyspace.route_prefix,
    }
}

impl Locations {
    pub(crate) fn new(mut keyspaces: Vec<Keyspace>) -> Self {
        keyspaces.sort_by(|one, other| one.prefix.cmp(&other.prefix));
        Self { keyspaces }
    }

    pub(super) fn all(&self) -> &[Keyspace] {
        &self.keyspaces
    }

    pub(super) fn get(&self, id: u32) -> Option<&Keyspace> {
        self.keyspaces.iter().find(|keyspace| keyspace.id == id)
    }

    /// Translates a key under an adopted prefix, and leaves any other as it is.
    pub(crate) fn forward<'a>(&self, key: &'a [u8]) -> Cow<'a, [u8]> {
        match self.keyspaces[..self.keyspaces.partition_point(|keyspace| &keyspace.prefix[..] < key)].last() {
            Some(keyspace) if !keyspace.prefix.is_empty() && key.starts_with(&keyspace.prefix) => {
                [&stored_prefix(keyspace)[..], &key[keyspace.prefix.len()..]].concat().into()
            }
            _ => key.into(),
        }
    }

    /// Cuts routes to a keyspace, and converts their bounds to its keys. The listing's location is preferred, but a
    /// lagging node may not list the keyspace yet.
    pub(crate) fn cut(&self, resolved: &Keyspace, routes: Vec<Route>) -> Vec<Route> {
        let prefix = stored_prefix(self.get(resolved.id).unwrap_or(resolved));
        let stored = Interval::prefix(prefix.clone());
        let mapping = KeyMapping::new("", prefix.clone());
        let cut = |route: Route| {
            let keys = Interval::new(route.start.clone(), route.end.clone().map_or(End::Unbounded, End::Key)).ok()?;
            let part = keys.intersection(&stored)?;
            let start = mapping.user_key(part.start())?;
            let end = mapping.user_end(part.end()).as_key().cloned();
            Some(Route { start, end, ..route })
        };
        routes.into_iter().filter_map(cut).collect()
    }
}

#[cfg(test)]
mod tests {
    use KeyspaceState::*;

    use super::*;

    fn keyspace(id: u32, prefix: &'static str, state: KeyspaceState) -> Keyspace {
        let route_prefix = format!("~{id}").into();
        Keyspace { id, prefix: prefix.into(), route_prefix, state: state.into(), ..Default::default() }
    }

    #[test]
    fn only_keys_under_an_adopted_prefix_are_forwarded() {
        let locations =
            Locations::new(vec![keyspace(1, "p/", Copying), keyspace(2, "", Complete), keyspace(3, "b/", Switching)]);
        assert_eq!(&*locations.forward(b"p/k"), b"~1k");
        for key in ["", "a", "b/k", "p/", "p0", "~2k"].map(str::as_bytes) {
            assert_eq!(&*locations.forward(key), key);
        }
    }

    #[test]
    fn cut_routes_tile_the_keyspace_where_it_is_now() {
        let route = |start: &'static str, end: Option<&'static str>| Route {
            start: start.into(),
            end: end.map(Into::into),
            ..Default::default()
        };
        let routes = vec![route("", Some("~1")), route("~1", Some("~1m")), route("~1m", Some("~3")), route("~3", None)];
        let alias = keyspace(1, "p/", Alias);
        assert_eq!(Locations::default().cut(&alias, routes.clone()), [route("", None)]);
        let adopted = Locations::new(vec![keyspace(1, "p/", Complete)]);
        assert_eq!(adopted.cut(&alias, routes), [route("", Some("m")), route("m", None)]);
    }
}

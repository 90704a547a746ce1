//! Keeps the keys that a caller may not read out of management responses.
//!
//! # Model
//!
//! Route bounds, hot keys and locked keys are users' keys, and a key can be a secret such as a session id. A [`Mask`]
//! replaces each with a [`StandIn`], and `messages` applies it to every response that has keys.
//!
//! A *landmark* is a key that the caller already knows: a bound of one of its grants, or of a keyspace. A stand-in
//! starts with the last landmark below the hidden key, and sorts before the next landmark.
//!
//! # Invariants
//!
//! - Masked routes are still in order, adjacent, and in their keyspaces, so clients route and cut them as usual.
//! - A stand-in depends on its key only through the key's route and landmark.
//! - A request may not name a key that the caller cannot read. The result would show on which side of that key a route
//!   bound lies, so a binary search would find the bound. For the same reason, a caller may create landmarks only at
//!   keys that it may read.
//! - A request may name a route's bound by its stand-in, so an operator needs no grant to move or merge routes.

mod messages;

use std::collections::BTreeSet;
use std::ops::Bound::{Excluded, Included, Unbounded};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;
use drover_catalog::{CatalogRefusal, RouteMap};
use drover_front::{Caller, Front, Permissions};
use drover_report::hidden::{StandIn, error_without_keys};
use drover_types::{Error, Interval, KeyspaceId, Marker, RouteId};
use drover_wire::catalog_refusal_to_error;

use super::command::invalid;

/// A message that may contain keys.
pub(crate) trait HasKeys {
    fn hide(&mut self, mask: &Mask);
}

/// What one caller may see of the keys in one route map.
pub(crate) struct Mask {
    permissions: Arc<Permissions>,
    map: Arc<RouteMap>,
    landmarks: OnceLock<BTreeSet<Bytes>>,
    starts: OnceLock<Vec<Bytes>>,
}

/// Runs `work`, and masks its response or its error.
pub(crate) async fn masked<T: HasKeys>(
    caller: &Caller,
    front: &Front,
    work: impl Future<Output = Result<T, Error>>,
) -> Result<T, Error> {
    // Get the permissions before the work, so that a denied call changes nothing. Get the route map after it, so that
    // the map has any routes that the work created.
    let permissions = caller.current_permissions()?;
    let result = work.await;
    Mask::new(permissions, front.coordinator().routes().current()).result(result)
}

impl Mask {
    pub fn new(permissions: Arc<Permissions>, map: Arc<RouteMap>) -> Self {
        Self { permissions, map, landmarks: OnceLock::new(), starts: OnceLock::new() }
    }

    /// The caller's mask for the node's current routes.
    pub fn of(caller: &Caller, front: &Front) -> Result<Self, Error> {
        Ok(Self::new(caller.current_permissions()?, front.coordinator().routes().current()))
    }

    pub fn apply<T: HasKeys>(&self, mut message: T) -> T {
        if !self.permissions.sees_all_keys() {
            message.hide(self);
        }
        message
    }

    pub fn result<T: HasKeys>(&self, result: Result<T, Error>) -> Result<T, Error> {
        match result {
            Ok(message) => Ok(self.apply(message)),
            Err(error) if self.permissions.sees_all_keys() => Err(error),
            Err(error) => Err(error.reworded(error_without_keys)),
        }
    }

    /// Whether the caller may see this route key.
    pub fn shows(&self, key: &Bytes) -> bool {
        self.permissions.sees_all_keys()
            || self.permissions.keys.readable.contains(key)
            || self.landmarks().contains(key)
    }

    /// Whether the caller may read this locked key. A transaction on several keyspaces is listed in `default` with route
    /// keys, and a wide grant on `default` does not cover those of the other keyspaces.
    fn reads(&self, keyspace_id: u32, key: &[u8]) -> bool {
        match KeyspaceId(keyspace_id) {
            KeyspaceId::DEFAULT => self.permissions.keys.readable.contains(key),
            named => self.permissions.keys.of(named).read.contains(key),
        }
    }

    /// The route key, or its stand-in.
    pub fn key(&self, key: &Bytes) -> Bytes {
        if self.shows(key) {
            return key.clone();
        }
        let landmarks = self.landmarks();
        let below = landmarks.range::<Bytes, _>((Unbounded, Included(key))).next_back().expect("the empty key is one");
        let above = landmarks.range::<Bytes, _>((Excluded(key), Unbounded)).next();
        let Some(prefix) = prefix_between(below, above) else { return key.clone() };
        let starts =
            self.starts.get_or_init(|| self.map.routes().map(|route| route.interval.start().clone()).collect());
        let route = self.map.route_of(key);
        let place = starts.partition_point(|start| start <= key) as u64;
        StandIn { place, route: route.id.0, is_start: route.interval.start() == key }.after(&prefix).into()
    }

    fn landmarks(&self) -> &BTreeSet<Bytes> {
        self.landmarks.get_or_init(|| {
            let keys = &self.permissions.keys;
            let keyspaces = self.map.keyspaces();
            let all = Interval::all();
            let mut known = Vec::from_iter(keys.readable.clip(&all).chain(keys.visible.clip(&all)));
            known.extend(
                keyspaces.marker().and_then(|marker| Marker::from_bytes(marker)).map(|marker| marker.interval()),
            );
            known.extend(keyspaces.iter().flat_map(|one| one.fallback().into_iter().chain(keyspaces.primary(one.id))));
            known.extend(keyspaces.iter().filter_map(|one| one.prefix.clone()).map(Interval::prefix));
            let ends = known.iter().flat_map(|one| [one.start()].into_iter().chain(one.end().as_key()));
            ends.cloned().chain([Bytes::new()]).collect()
        })
    }
}

/// Returns a prefix whose stand-ins sort between two landmarks. Returns `None` if `above` is `below` followed by zero
/// bytes: every key between them has that form too, so there is nothing to hide.
fn prefix_between(below: &[u8], above: Option<&Bytes>) -> Option<Vec<u8>> {
    let Some(rest) = above.and_then(|above| above.strip_prefix(below)) else { return Some(below.to_vec()) };
    Some([below, &rest[..rest.iter().position(|byte| *byte != 0)?]].concat())
}

/// Checks a route key in a request, and replaces a stand-in with the bound that it stands for.
pub(super) async fn reveal(caller: &Caller, map: &Arc<RouteMap>, key: &mut Bytes) -> Result<(), Error> {
    let Some(StandIn { route, is_start, .. }) = StandIn::parse(key) else {
        let mask = Mask::new(caller.refreshed_permissions().await?, Arc::clone(map));
        return if mask.shows(key) { Ok(()) } else { Err(unreadable("key")) };
    };
    if !is_start {
        return Err(invalid("the key stands in for a hidden one, which only a user that may read it can name"));
    }
    let unknown = || catalog_refusal_to_error(&CatalogRefusal::UnknownRoute { route: RouteId(route) });
    *key = map.route(RouteId(route)).ok_or_else(unknown)?.interval.start().clone();
    Ok(())
}

/// Checks the prefix of a new keyspace, whose ends become landmarks.
pub(super) async fn check_prefix(caller: &Caller, prefix: &Bytes) -> Result<(), Error> {
    let is_readable = |permissions: Arc<Permissions>| {
        permissions.keys.of(KeyspaceId::DEFAULT).read.covers(&Interval::prefix(prefix.clone()))
    };
    if prefix.is_empty() || is_readable(caller.refreshed_permissions().await?) {
        Ok(())
    } else {
        Err(unreadable("prefix"))
    }
}

fn unreadable(what: &str) -> Error {
    Error::permission_denied(format_args!(
        "the user may not read the {what} that the request names, and the result would tell where hidden keys lie; \
         nothing was changed; ask an administrator for a read grant on it"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stand_in_lies_between_its_landmarks() {
        for (below, above) in [("", "a"), ("a", "b"), ("a", "a\x01"), ("a", "a\0\0\x01"), ("", "\0a")] {
            let prefix = prefix_between(below.as_bytes(), Some(&above.into())).unwrap();
            let key = StandIn { place: 1, route: 1, is_start: true }.after(&prefix);
            assert!(below.as_bytes() < &key[..] && &key[..] < above.as_bytes(), "{below:?} {above:?}");
        }
        assert_eq!(prefix_between(b"a", Some(&"a\0\0".into())), None);
    }
}

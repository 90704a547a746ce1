//! Finds the keys of a keyspace among the route keys.

use bytes::Bytes;
use drover_client::{End, GroupId, Interval, Keyspace, KeyspaceState, Route};
use drover_types::{KeyMapping, Marker};

pub fn marker(keyspaces: &[Keyspace]) -> Option<Marker> {
    keyspaces.iter().find_map(|one| Marker::from_bytes(one.route_prefix.get(..size_of::<Marker>())?))
}

/// The route keys that writes to `keys` of a named keyspace, or else of `default`, go to. Omits the keys of `default`
/// that start with the marker.
pub fn route_keys(keyspaces: &[Keyspace], name: Option<&str>, keys: &Interval) -> Vec<Interval> {
    let stored_prefix = |one: &Keyspace| match one.state() {
        KeyspaceState::Alias | KeyspaceState::Switching => one.prefix.clone(),
        _ => one.route_prefix.clone(),
    };
    let named = keyspaces.iter().filter(|one| one.id != 0 && one.state() != KeyspaceState::Dropping);
    if let Some(name) = name {
        let found = named.filter(|one| one.name == name);
        return found.map(|one| KeyMapping::new("", stored_prefix(one)).route_interval(keys)).collect();
    }
    let mut own = vec![keys.clone()];
    let mut forwarded = Vec::new();
    if let Some(marker) = marker(keyspaces) {
        own = without(&own, &marker.interval());
    }
    for one in named.filter(|one| !one.prefix.is_empty()) {
        let Some(taken) = keys.intersection(&Interval::prefix(one.prefix.clone())) else { continue };
        own = without(&own, &taken);
        if !one.refuse {
            forwarded.push(KeyMapping::new(one.prefix.clone(), stored_prefix(one)).route_interval(&taken));
        }
    }
    [own, forwarded].concat()
}

/// Like [`route_keys`], for one key.
pub fn route_key(keyspaces: &[Keyspace], name: Option<&str>, key: &Bytes) -> Option<Bytes> {
    route_keys(keyspaces, name, &Interval::point(key.clone())).first().map(|keys| keys.start().clone())
}

/// The group of the last of the ascending routes that starts at or below a route key.
pub fn owner(routes: &[Route], key: &Bytes) -> Option<GroupId> {
    routes[..routes.partition_point(|route| route.start <= *key)].last().map(|route| GroupId(route.group_id))
}

/// The interval between the bounds of a route or a job.
pub fn bounded(start: &Bytes, end: Option<&Bytes>) -> Option<Interval> {
    Interval::new(start.clone(), end.cloned().map_or(End::Unbounded, End::Key)).ok()
}

pub fn without(intervals: &[Interval], hole: &Interval) -> Vec<Interval> {
    let sides = [bounded(&Bytes::new(), Some(hole.start())), hole.end().as_key().and_then(|end| bounded(end, None))];
    intervals.iter().flat_map(|keys| sides.iter().flatten().filter_map(|side| side.intersection(keys))).collect()
}

#[cfg(test)]
mod tests {
    use drover_types::KeyspaceId;

    use super::*;

    #[test]
    fn default_reaches_only_the_keyspaces_that_it_forwards_to() {
        let keyspaces = [(1, "", false), (2, "f/", false), (3, "r/", true)].map(|(id, prefix, refuse)| Keyspace {
            id,
            name: id.to_string(),
            prefix: prefix.into(),
            route_prefix: Marker::new([7; 16]).prefix_of(KeyspaceId(id)),
            state: KeyspaceState::Complete.into(),
            refuse,
            ..Keyspace::default()
        });
        let key = |name, key: &'static str| route_key(&keyspaces, name, &key.into()).unwrap();
        let all = route_keys(&keyspaces, None, &Interval::all());
        let is_reached = |name| all.iter().any(|keys| keys.contains(&key(name, "k")));
        assert_eq!([None, Some("1"), Some("2"), Some("3")].map(is_reached), [true, false, true, false]);
        assert_eq!(key(None, "f/k"), key(Some("2"), "k"));
    }
}

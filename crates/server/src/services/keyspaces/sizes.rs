//! Estimates the size of keyspaces, which may share routes.

use std::time::Instant;

use bytes::Bytes;
use drover_catalog::Route;
use drover_catalog::keyspace::{KeyspaceState, Keyspaces};
use drover_front::Front;
use drover_types::{End, Error, Interval};
use drover_wire::proto::v1;

use crate::services::ranges::facts;

/// Sets the size of each keyspace whose groups all respond.
pub async fn add(front: &Front, keyspaces: &mut [v1::Keyspace], deadline: Instant) -> Result<(), Error> {
    let map = front.coordinator().confirmed_routes(deadline).await?;
    let mut owners = Vec::new();
    let mut parts = Vec::new();
    for (index, keyspace) in keyspaces.iter_mut().enumerate() {
        keyspace.approximate_bytes = Some(0);
        keyspace.row_bytes = Some(0);
        for stored in intervals(map.keyspaces(), keyspace.id) {
            let part = |route: &Route| Some(Route { interval: route.interval.intersection(&stored)?, ..route.clone() });
            parts.extend(map.intersecting(&stored).filter_map(part));
        }
        owners.resize(parts.len(), index);
    }
    for (index, facts) in owners.into_iter().zip(facts(front, &parts, deadline).await) {
        let v1::Keyspace { approximate_bytes: files, row_bytes: rows, .. } = &mut keyspaces[index];
        *rows = rows
            .zip(facts.as_ref())
            .map(|(sum, facts)| sum.saturating_add(facts.row_bytes.max(facts.approximate_bytes)));
        *files = files.zip(facts).map(|(sum, facts)| sum.saturating_add(facts.approximate_bytes));
    }
    Ok(())
}

/// The route keys that count towards a keyspace.
fn intervals(map: &Keyspaces, id: u32) -> Vec<Interval> {
    if id != 0 {
        let in_use = map.get(id).filter(|one| one.state == KeyspaceState::Alias || one.state.is_adopting());
        return in_use.and_then(|keyspace| keyspace.fallback()).into_iter().chain(map.primary(id)).collect();
    }
    // All primaries, including those of dropped keyspaces, lie above all prefixes.
    let primaries = map.primary(1).zip(map.primary(u32::MAX)).map(|(first, last)| first.hull(&last));
    let mut gaps = Vec::new();
    let mut start = Bytes::new();
    for taken in map.prefixed().filter_map(|keyspace| keyspace.fallback()).chain(primaries) {
        gaps.extend(Interval::new(start, End::Key(taken.start().clone())).ok());
        let Some(end) = taken.end().as_key() else { return gaps };
        start = end.clone();
    }
    gaps.extend(Interval::new(start, End::Unbounded).ok());
    gaps
}

#[cfg(test)]
mod tests {
    use drover_catalog::keyspace::Keyspace;
    use drover_types::{CatalogVersion, KeyspaceId, Marker};

    use super::*;

    #[test]
    fn a_key_counts_towards_one_keyspace_and_deleted_ranges_towards_none() {
        let marker = Marker::new([7; 16]);
        let all = [(1, "p/", KeyspaceState::Copying), (2, "b/", KeyspaceState::Complete)]
            .map(|(id, prefix, state)| Keyspace::new(id, format!("k{id}"), Some(prefix.into()), state));
        let map = Keyspaces::new(CatalogVersion(1), Some(marker.as_bytes().to_vec().into()), true, all);
        let owners =
            |key: &[u8]| Vec::from_iter((0..3).filter(|id| intervals(&map, *id).iter().any(|keys| keys.contains(key))));
        assert_eq!(
            ["a", "b/k", "p/", "p/k", "z"].map(|key| owners(key.as_bytes())),
            [vec![0], vec![], vec![0], vec![1], vec![0]]
        );
        assert_eq!([1, 2, 3].map(|id| owners(&marker.prefix_of(KeyspaceId(id)))), [vec![1], vec![2], vec![]]);
        assert_eq!((owners(b"\xff\xff"), intervals(&Keyspaces::default(), 0)), (vec![0], vec![Interval::all()]));
    }
}

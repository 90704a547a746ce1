//! Cuts a watched range into the spans that groups store, and translates positions between user keys and route keys.

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_types::watch::{Position, SpanPage};
use drover_types::{Error, GroupId, Interval, KeyMapping, Reason, Timestamp};

use crate::keyspace::Window;

/// Adjacent route keys of one group under one mapping.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub group: GroupId,
    pub stored: Interval,
    /// The cursor, in route keys.
    pub from: Position,
    /// Below the round's upper bound for the fallback of an adoption, where the page then ends.
    pub through: Timestamp,
    mapping: KeyMapping,
}

/// The parts of `windows`, from the cursor `from` on.
pub(super) fn parts(routes: &RouteMap, windows: &[Window], from: &Position) -> Vec<Part> {
    let mut parts = Vec::new();
    for Window { stored, after, through, mapping } in windows {
        let from = route_position(mapping, from).max(Position::after(*after));
        for (group, stored) in by_group(routes, stored) {
            parts.push(Part { group, stored, from: from.clone(), through: *through, mapping: mapping.clone() });
        }
    }
    parts
}

/// Adjacent routes of a group stay together, so that a split does not replace their span in the leader's index.
fn by_group(routes: &RouteMap, interval: &Interval) -> Vec<(GroupId, Interval)> {
    let mut pieces: Vec<(GroupId, Interval)> = Vec::new();
    for route in routes.intersecting(interval) {
        let piece = route.interval.intersection(interval).expect("the route intersects the interval");
        match pieces.last_mut() {
            Some((group, last)) if *group == route.group => *last = last.hull(&piece),
            _ => pieces.push((route.group, piece)),
        }
    }
    pieces
}

/// The cursor's key may belong to another mapping, and then lies below or above all keys of this one.
fn route_position(mapping: &KeyMapping, Position { ts, key }: &Position) -> Position {
    match mapping.user_prefix() {
        prefix if key.starts_with(prefix) => Position { ts: *ts, key: mapping.route_key(key) },
        prefix if key < prefix => Position { ts: *ts, key: Bytes::new() },
        _ => Position::after(*ts),
    }
}

impl Part {
    /// Translates the group's page to user keys.
    pub(super) fn translate(&self, mut page: SpanPage) -> Result<SpanPage, Error> {
        let next = Some(&mut page.next).filter(|next| !next.key.is_empty());
        for Position { key, .. } in page.events.iter_mut().map(|event| &mut event.position).chain(next) {
            *key = self.mapping.user_key(key).filter(|_| self.stored.contains(key)).ok_or_else(|| {
                Error::definite(Reason::Internal, "a group returned a key outside the watched range; nothing happened")
            })?;
        }
        Ok(page)
    }
}

//! Refuses operations on keys that this group does not own or is cutting over.

use std::borrow::Cow;

use drover_guards::{self as guards, Guard};
use drover_types::{Interval, Refusal, RouteHint};

use crate::moving::Fence;
use crate::state::{GroupState, OwnedInterval};

/// Returns the owned intervals that cover the whole footprint. They are ascending and adjacent.
///
/// # Errors
/// [`Refusal::CutoverPending`] if part of the footprint is read-fenced or being imported; [`Refusal::RouteMoved`] if
/// any part of it is not owned.
pub fn check<'a>(state: &'a GroupState, footprint: &Interval) -> Result<&'a [OwnedInterval], Refusal> {
    let closed = |fence: Fence| fence == Fence::Read && guards::on(Guard::ReadFence);
    if state.moves.leaving(footprint).any(|source| closed(source.fence)) {
        return Err(Refusal::CutoverPending);
    }
    match state.owner_of(footprint) {
        Some(owned) => Ok(owned),
        None if !guards::on(Guard::OwnerGate) => Ok(&state.owned),
        None if state.moves.arriving(footprint).next().is_some() => Err(Refusal::CutoverPending),
        None => {
            let hint =
                state.moves.last_release(footprint).map(|gone| RouteHint { group: gone.group, version: gone.version });
            Err(Refusal::RouteMoved { hint })
        }
    }
}

/// The owned interval of `key` if no range is leaving, so that [`check`] would pass. It allocates nothing.
pub(crate) fn settled<'a>(state: &'a GroupState, key: &[u8]) -> Option<&'a OwnedInterval> {
    let owned = state.owned.get(state.owned.partition_point(|owned| !owned.interval.end().is_above(key)))?;
    (state.moves.sources.is_empty() && owned.interval.start().as_ref() <= key).then_some(owned)
}

/// Returns the interval that the gates check for a write: the whole footprint, not just the key that routed it.
pub fn written(footprint: &Interval) -> Cow<'_, Interval> {
    match guards::on(Guard::WholeFootprint) {
        true => Cow::Borrowed(footprint),
        false => Cow::Owned(Interval::point(footprint.start().clone())),
    }
}

/// Like [`check`], for an interval in a transaction's read set. The group cannot validate a released or read-fenced
/// range, because the new owner may be writing to it.
///
/// # Errors
/// See [`check`].
pub fn check_read_set<'a>(state: &'a GroupState, read: &Interval) -> Result<&'a [OwnedInterval], Refusal> {
    match guards::on(Guard::ReadsInFootprint) {
        true => check(state, read),
        false => state.owner_of(read).ok_or(Refusal::RouteMoved { hint: None }),
    }
}

#[cfg(test)]
mod tests {
    use drover_types::{CatalogVersion, GroupId};

    use super::*;
    use crate::moving::tests_support::{import, source};
    use crate::moving::{Moves, Released, SourceJob};
    use crate::state::tests::{interval, owned, state};

    #[test]
    fn every_part_of_a_footprint_must_be_owned() {
        let gapless = || state(vec![owned("b", "f", 1), owned("f", "k", 2), owned("p", "", 3)]);
        let table = [
            ("a point inside", interval("c", "c\0"), Some(1)),
            ("the first key", interval("b", "b\0"), Some(1)),
            ("the first key of the second interval", interval("f", "f\0"), Some(1)),
            ("the end is not inside", interval("k", "k\0"), None),
            ("below everything", interval("a", "a\0"), None),
            ("in the gap", interval("m", "n"), None),
            ("across two adjacent intervals", interval("c", "g"), Some(2)),
            ("exactly two adjacent intervals", interval("b", "k"), Some(2)),
            ("starts left of the boundary", interval("a", "c"), None),
            ("ends one key right of the boundary", interval("c", "k\0"), None),
            ("across the gap", interval("c", "q"), None),
            ("unbounded inside an unbounded interval", interval("q", ""), Some(1)),
            ("unbounded where the last bound is a key", interval("c", ""), None),
            ("the smallest key is not the unbounded end", interval("", "a"), None),
        ];
        for (case, footprint, expect) in table {
            let state = gapless();
            let got = check(&state, &footprint).map(<[_]>::len);
            assert_eq!(got, expect.ok_or(Refusal::RouteMoved { hint: None }), "{case}");
        }
    }

    #[test]
    fn a_group_without_a_grant_owns_nothing() {
        assert!(check(&GroupState::default(), &interval("a", "b")).is_err());
        assert!(check(&GroupState::default(), &Interval::all()).is_err());
    }

    #[test]
    fn ranges_in_cutover_are_refused_and_released_ranges_have_a_hint() {
        let leaving = |fence| Moves { sources: vec![SourceJob { fence, ..source(1) }], ..Moves::default() };
        let arriving = || Moves { imports: vec![import(1)], ..Moves::default() };
        let gone = Released { interval: interval("c", "f"), group: GroupId(4), version: CatalogVersion(9) };
        let hint = Some(RouteHint { group: GroupId(4), version: CatalogVersion(9) });
        let all = || vec![owned("a", "", 1)];
        let around = || vec![owned("a", "c", 1), owned("f", "", 1)];
        // Every case moves c..f.
        let pending = || Some(Refusal::CutoverPending);
        let table = [
            ("before the read fence", all(), leaving(Fence::Sealed), None),
            ("after the read fence", all(), leaving(Fence::Read), pending()),
            ("importing", around(), arriving(), pending()),
            (
                "released",
                around(),
                Moves { released: vec![gone], ..Moves::default() },
                Some(Refusal::RouteMoved { hint }),
            ),
            ("never owned", around(), Moves::default(), Some(Refusal::RouteMoved { hint: None })),
        ];
        for (case, owned, moves, expect) in table {
            let state = GroupState { moves, ..state(owned) };
            for footprint in [interval("d", "d\0"), interval("b", "d"), interval("e", "g"), interval("a", "")] {
                assert_eq!(check(&state, &footprint).err(), expect, "{case}: {footprint}");
            }
            assert!(check(&state, &interval("a", "c")).is_ok() && check(&state, &interval("f", "")).is_ok(), "{case}");
        }
    }
}

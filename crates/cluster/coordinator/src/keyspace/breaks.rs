//! Refuses reads of restored, promoted or recovered keys at timestamps that the source cluster may have issued.

use drover_catalog::keyspace::{Keyspace, Keyspaces};
use drover_catalog::lineage::Break;
use drover_guards::{self as guards, Guard};
use drover_types::{Error, Interval, KeyMapping, KeyspaceId, Reason, Timestamp};

/// How far a source's clock may have been ahead.
const CLOCK_MARGIN_MS: u64 = 3_600_000;

/// Refuses a future timestamp as too old if the source of a recent break may have issued it. If the error said that it
/// is in the future, the client would wait, retry, and read from the wrong lineage.
pub(crate) fn check_future(breaks: &[Break], at: Timestamp) -> Result<(), Error> {
    if breaks.last().is_none_or(|last| last.oldest.physical() < at.physical().saturating_sub_ms(CLOCK_MARGIN_MS)) {
        return Ok(());
    }
    let message = format!(
        "this cluster has not issued the timestamp {at}, which may be of the source of its recent restore, promotion or \
         recovery; nothing was read; start again without a timestamp"
    );
    Err(Error::definite(Reason::SnapshotTooOld, message))
}

/// Checks a snapshot of the keyspace `named`, or of `default`. `touches` tells whether a range has one of its keys.
pub(super) fn check(
    breaks: &[Break],
    all: Option<&Keyspaces>,
    named: Option<&Keyspace>,
    at: Timestamp,
    touches: impl Fn(&Interval) -> bool,
) -> Result<(), Error> {
    // A prefix shows the same rows in `default` and in its keyspace.
    let is_read = |(id, keys): &(KeyspaceId, Interval)| match named {
        _ if id.0 == named.map_or(0, |keyspace| keyspace.id) => touches(keys),
        Some(keyspace) => id.0 == 0 && keyspace.fallback().is_some_and(|fallback| fallback.overlaps(keys)),
        None => {
            let prefix = all.and_then(|all| all.get(id.0)?.prefix.clone());
            prefix.is_some_and(|prefix| touches(&KeyMapping::new("", prefix).route_interval(keys)))
        }
    };
    let mut later = breaks.iter().rev().take_while(|one| at < one.oldest);
    // A break does not apply if a port already served the keyspace at that time. The exception is a recovery's break,
    // because the keyspace stays attached through a recovery.
    let is_exempt = |one: &Break| one.readable_until.is_none() && named.is_some_and(|keyspace| was_open(keyspace, at));
    let has_keys = |one: &Break| one.ranges.is_empty() || one.ranges.iter().any(is_read);
    match later.find(|one| one.refuses(at) && has_keys(one) && !is_exempt(one)) {
        Some(_) if !guards::on(Guard::SourceTimestampsRefused) => Ok(()),
        Some(one) if one.is_pending() => {
            let message =
                "reads of these keys are paused while a restore or a promotion ends; nothing was changed; retry";
            Err(Error::definite(Reason::RouteFenced, message))
        }
        Some(Break { oldest, readable_until: Some(until), .. }) => {
            let message = format!(
                "a recovery may have lost writes between {until} and {oldest}, so it has no snapshot at {at}; nothing \
                 was changed; start again at a newer timestamp"
            );
            Err(Error::definite(Reason::SnapshotTooOld, message))
        }
        Some(Break { oldest, .. }) => {
            let message = format!(
                "the snapshot at {at} precedes the restore, promotion or recovery that brought these keys here (the \
                 oldest is {oldest}); nothing was changed; start again at a newer timestamp"
            );
            Err(Error::definite(Reason::SnapshotTooOld, message))
        }
        None => Ok(()),
    }
}

/// Whether a protocol port already served the keyspace at `at`. A promotion opens the keyspace before it adds the
/// break, and the revisions issued in between must stay readable.
fn was_open(keyspace: &Keyspace, at: Timestamp) -> bool {
    let served = keyspace.served.as_ref().filter(|served| served.attached);
    served.is_some_and(|served| at >= served.revisions.map_or(keyspace.legacy_since, |revisions| revisions.origin))
}

#[cfg(test)]
mod tests {
    use drover_catalog::keyspace::{KeyspaceState, Revisions, Served};
    use drover_types::CatalogVersion;

    use super::*;

    const OLD: Option<Reason> = Some(Reason::SnapshotTooOld);

    /// Hazard H111.
    #[test]
    fn a_break_refuses_older_timestamps_of_its_keys_and_of_no_others() {
        let ts = Timestamp::from_raw;
        let keyspace = |id, prefix: Option<&'static str>| {
            Keyspace::new(id, format!("k{id}"), prefix.map(Into::into), KeyspaceState::Alias)
        };
        let mut etcd = keyspace(3, None);
        etcd.served = Some(Served::new("etcd".to_owned(), true, Some(Revisions::new(9, ts(8), 1, 9))));
        let all = Keyspaces::new(CatalogVersion(1), None, true, [keyspace(1, Some("app/")), keyspace(2, None), etcd]);
        let refusal = |one: &Break, id, key: &str, at| {
            let touches = |keys: &Interval| keys.contains(key.as_bytes());
            check(std::slice::from_ref(one), Some(&all), all.get(id), ts(at), touches).err().map(|error| error.reason)
        };

        let promotion = Break::of_all_keys(CatalogVersion(1), ts(10));
        assert_eq!([0, 1, 2].map(|id| refusal(&promotion, id, "k", 9)), [OLD; 3]);
        assert_eq!([0, 1, 2].map(|id| refusal(&promotion, id, "k", 10)), [None; 3]);
        assert_eq!([7, 8].map(|at| refusal(&promotion, 3, "k", at)), [OLD, None]);
        let pending = Break { oldest: Timestamp::MAX, ..promotion.clone() };
        let hours = |n: u64| ts((n * CLOCK_MARGIN_MS) << 16);
        assert_eq!([1, 2].map(|n| check_future(std::slice::from_ref(&promotion), hours(n)).is_ok()), [false, true]);
        assert_eq!(refusal(&pending, 0, "k", 11), Some(Reason::RouteFenced));

        let recovery = Break { readable_until: Some(ts(7)), ..promotion.clone() };
        for id in [0, 1, 2, 3] {
            assert_eq!([7, 8, 9, 10].map(|at| refusal(&recovery, id, "k", at)), [None, OLD, OLD, None]);
        }

        let restore = |id, prefix: &'static str| Break {
            ranges: vec![(KeyspaceId(id), Interval::prefix(prefix))],
            held: vec![ts(5)],
            ..promotion.clone()
        };
        let reads = [(1, "a1"), (0, "app/a1"), (1, "b"), (0, "app/b"), (0, "a1"), (2, "a1")];
        assert_eq!(reads.map(|(id, key)| refusal(&restore(1, "a"), id, key, 9)), [OLD, OLD, None, None, None, None]);
        assert_eq!([4, 5, 6].map(|at| refusal(&restore(1, "a"), 1, "a1", at)), [OLD, None, OLD]);
        assert_eq!([0, 1, 2].map(|id| refusal(&restore(0, "app/"), id, "app/a", 9)), [OLD, OLD, None]);
        assert_eq!([0, 1].map(|id| refusal(&restore(0, "b"), id, "b", 9)), [OLD, None]);
    }
}

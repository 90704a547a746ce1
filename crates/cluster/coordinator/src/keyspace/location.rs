//! Where one key, or one span of keys, is stored.

use drover_catalog::RouteMap;
use drover_catalog::keyspace::{Keyspace, KeyspaceState};
use drover_types::{Error, Idempotency, Interval, KeyMapping, KeyspaceId, Marker, Reason, Timestamp, escape};

/// Where a user key is stored.
#[derive(Debug, Clone)]
pub struct Location<'a> {
    /// Gives the route key that receives writes.
    pub mapping: KeyMapping,
    /// The named keyspace that has the key.
    keyspace: Option<&'a Keyspace>,
    /// The request names the key by its old prefix in the default keyspace.
    is_legacy: bool,
    is_paused: bool,
}

/// A range of user keys with one location.
#[derive(Debug, Clone)]
pub struct Span<'a> {
    /// The user keys.
    pub keys: Interval,
    /// Where they are stored.
    pub location: Location<'a>,
}

impl Span<'_> {
    /// The route keys that receive writes.
    pub fn stored(&self) -> Interval {
        self.location.mapping.route_interval(&self.keys)
    }
}

impl<'a> Location<'a> {
    pub(super) fn unnamed(mapping: KeyMapping, is_paused: bool) -> Self {
        Self { mapping, keyspace: None, is_legacy: false, is_paused }
    }

    pub(super) fn named(keyspace: &'a Keyspace, marker: Marker, is_legacy: bool) -> Self {
        use KeyspaceState::{Alias, Complete, Copying, Dropping, Paused, Switching};
        let mapping = match keyspace.state {
            Alias | Switching | Paused => under_prefix(keyspace, is_legacy),
            Copying | Complete | Dropping => {
                let user = keyspace.prefix.as_ref().filter(|_| is_legacy).cloned().unwrap_or_default();
                KeyMapping::new(user, marker.prefix_of(KeyspaceId(keyspace.id)))
            }
        };
        Self { mapping, keyspace: Some(keyspace), is_legacy, is_paused: keyspace.state == Paused }
    }

    /// The mapping of the fallback, while it is being copied.
    pub fn fallback(&self) -> Option<KeyMapping> {
        self.keyspace.filter(|keyspace| keyspace.state == KeyspaceState::Copying).and_then(|_| self.former())
    }

    /// The mapping before the switch, if there was one.
    pub(crate) fn former(&self) -> Option<KeyMapping> {
        self.switched().map(|keyspace| under_prefix(keyspace, self.is_legacy))
    }

    /// The former mapping, if a transaction that began at `start_ts` can have committed only under it.
    pub(crate) fn pinned_txn(&self, start_ts: Timestamp) -> Option<KeyMapping> {
        self.switch_ts().filter(|switch_ts| start_ts < *switch_ts).and_then(|_| self.former())
    }

    /// The former mapping, if an earlier attempt of a write may have been recorded under it.
    pub(crate) fn pinned_write(&self, idempotency: &Idempotency) -> Option<KeyMapping> {
        self.switched().filter(|keyspace| idempotency.not_after <= keyspace.records_until).and_then(|_| self.former())
    }

    /// The timestamp that separates the fallback's versions from new writes.
    pub(crate) fn switch_ts(&self) -> Option<Timestamp> {
        self.keyspace?.switch_ts
    }

    /// Whether the key is an ordinary default key.
    pub(crate) fn is_plain(&self) -> bool {
        self.keyspace.is_none() && self.mapping.stored_prefix().is_empty()
    }

    /// Whether the request uses an old prefix that is not forwarded.
    pub(crate) fn is_refused(&self) -> bool {
        self.refused_by().is_some()
    }

    /// Whether a range read skipped the keys if its transaction began at `start_ts`.
    pub(super) fn was_refused_at(&self, start_ts: Timestamp) -> bool {
        self.refused_by().is_some_and(|keyspace| keyspace.legacy_since < start_ts)
    }

    /// Checks that the key may be read or written now.
    pub(crate) fn check(&self) -> Result<(), Error> {
        self.refused_by().map_or_else(|| self.check_settle(), |keyspace| Err(refusal(keyspace)))
    }

    /// Checks that the outcome of earlier work may be looked up now. That is allowed under a refused prefix.
    pub(crate) fn check_settle(&self) -> Result<(), Error> {
        match self.keyspace {
            Some(keyspace) if keyspace.state == KeyspaceState::Dropping => Err(refusal(keyspace)),
            _ if self.is_paused => Err(paused()),
            _ => Ok(()),
        }
    }

    /// Checks that the snapshot at `read_ts` may be read now. An adoption does not copy history below its hold.
    pub(crate) fn check_snapshot(&self, read_ts: Timestamp) -> Result<(), Error> {
        self.check()?;
        match self.switched().map(|keyspace| keyspace.history_start) {
            Some(oldest) if read_ts < oldest => Err(Error::definite(
                Reason::SnapshotTooOld,
                format!(
                    "the snapshot at {read_ts} is no longer kept (the oldest is {oldest}); read at a newer timestamp"
                ),
            )),
            Some(_) | None => Ok(()),
        }
    }

    fn switched(&self) -> Option<&'a Keyspace> {
        self.keyspace.filter(|keyspace| keyspace.switch_ts.is_some())
    }

    fn refused_by(&self) -> Option<&'a Keyspace> {
        self.keyspace.filter(|keyspace| self.is_legacy && is_refused(keyspace))
    }
}

fn under_prefix(keyspace: &Keyspace, is_legacy: bool) -> KeyMapping {
    match is_legacy {
        true => KeyMapping::default(),
        false => KeyMapping::new("", keyspace.prefix.clone().expect("only a keyspace with a prefix switches")),
    }
}

/// Shortens `keys` to the part that lies in its first route, in scan order.
pub(crate) fn within_one_route(routes: &RouteMap, mapping: &KeyMapping, keys: &Interval, reverse: bool) -> Interval {
    let stored = mapping.route_interval(keys);
    let mut all = routes.intersecting(&stored);
    let route = if reverse { all.next_back() } else { all.next() };
    let part = route.and_then(|route| route.interval.intersection(&stored)).expect("the routes cover every key");
    let end = mapping.user_end(part.end());
    mapping.user_key(part.start()).and_then(|start| Interval::new(start, end).ok()).expect("a mapping preserves order")
}

pub(super) fn is_refused(keyspace: &Keyspace) -> bool {
    keyspace.refuse || keyspace.state == KeyspaceState::Dropping
}

pub(super) fn refusal(keyspace: &Keyspace) -> Error {
    let name = &keyspace.name;
    let prefix = escape(keyspace.prefix.as_deref().unwrap_or_default());
    let advice = match keyspace.state {
        KeyspaceState::Dropping => "wait until the keyspace has been dropped",
        _ => "use that keyspace, without the prefix",
    };
    let message =
        format!("the keys under \"{prefix}\" have moved to keyspace \"{name}\"; nothing was changed; {advice}");
    Error::definite(Reason::FailedPrecondition, message)
}

pub(super) fn paused() -> Error {
    let message =
        "requests for these keys are paused while a keyspace is created or switched; nothing was changed; retry";
    Error::definite(Reason::RouteFenced, message)
}

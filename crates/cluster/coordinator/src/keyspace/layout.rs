//! Where the keys of one keyspace are stored, according to one route map.

use std::sync::LazyLock;

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_catalog::keyspace::{FreedPrefix, Keyspace, KeyspaceState, Keyspaces};
use drover_catalog::lineage::Break;
use drover_types::{End, Error, Interval, KeyMapping, KeyspaceId, Marker, Reason, Timestamp};

use super::breaks;
use super::location::{Location, Span, is_refused, paused, refusal};

/// The lowest key of a named keyspace. The empty key would be the adopted prefix itself, which stays in `default`.
static FIRST_KEY: Bytes = Bytes::from_static(&[0]);
/// No map lists this keyspace, so no listing, backup or quota covers it. Sessions refuse its id.
static FEED_POSITIONS: LazyLock<Keyspace> =
    LazyLock::new(|| Keyspace::new(KeyspaceId::FEEDS.0, String::new(), None, KeyspaceState::Complete));

/// How to interpret the keys of an operation.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scope {
    /// As user keys of a keyspace.
    Keyspace(KeyspaceId),
    /// As route keys, such as those in a stored lock.
    RouteKeys,
}

/// One keyspace as one route map describes it.
#[derive(Debug, Clone, Copy)]
pub struct Layout<'a>(Kind<'a>, &'a [Break]);

#[derive(Debug, Clone, Copy)]
enum Kind<'a> {
    /// User keys are route keys.
    Plain,
    Default(&'a Keyspaces, Marker),
    Named(&'a Keyspace, Marker, &'a Keyspaces),
}

impl<'a> Layout<'a> {
    /// Looks up a keyspace.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if `routes` does not have it, and [`Reason::RouteFenced`] until the cluster has
    /// reserved its marker; definite.
    pub fn new(routes: &'a RouteMap, id: KeyspaceId) -> Result<Self, Error> {
        let keyspaces = routes.keyspaces();
        let marker = marker_of(routes);
        if id == KeyspaceId::DEFAULT {
            return Ok(Self(marker.map_or(Kind::Plain, |marker| Kind::Default(keyspaces, marker)), keyspaces.breaks()));
        }
        let found = if id == KeyspaceId::FEEDS { Some(&*FEED_POSITIONS) } else { keyspaces.get(id.0) };
        let Some(keyspace) = found.filter(|found| found.state != KeyspaceState::Dropping) else {
            let message = format!(
                "there is no keyspace with id {id}; it may have been dropped; nothing was changed; run `drover \
                 keyspace list`"
            );
            return Err(Error::definite(Reason::FailedPrecondition, message));
        };
        marker
            .filter(|_| keyspaces.is_reserved())
            .map(|marker| Self(Kind::Named(keyspace, marker, keyspaces), keyspaces.breaks()))
            .ok_or_else(paused)
    }

    pub(crate) fn of(routes: &'a RouteMap, scope: Scope) -> Result<Self, Error> {
        match scope {
            Scope::Keyspace(id) => Self::new(routes, id),
            Scope::RouteKeys => Ok(Self(Kind::Plain, &[])),
        }
    }

    /// The route key at which `key` is written. The empty key gives the keyspace's first route key.
    pub fn route_key(&self, key: &Bytes) -> Bytes {
        self.locate(key).mapping.route_key(self.lower_bound(key))
    }

    /// Cuts `interval` into spans, in key order. Omits refused prefixes.
    ///
    /// # Errors
    /// [`Reason::FailedPrecondition`] if the interval lies within a refused prefix; definite.
    pub fn spans(&self, interval: &Interval) -> Result<Vec<Span<'a>>, Error> {
        self.check_interval(interval)?;
        Ok(self.all_spans(interval).filter(|span| !span.location.is_refused()).collect())
    }

    /// The parts of `interval` that [`Layout::spans`] omits.
    pub fn refused(&self, interval: &Interval) -> Vec<Interval> {
        self.adopted(interval).filter(|(keyspace, _)| is_refused(keyspace)).map(|(_, keys)| keys).collect()
    }

    /// The timestamp since which every node has skipped the same parts of `interval`.
    pub(crate) fn legacy_since(&self, interval: &Interval) -> Timestamp {
        self.adopted(interval).map(|(keyspace, _)| keyspace.legacy_since).fold(Timestamp::ZERO, Timestamp::max)
    }

    /// Refuses an interval that lies within a refused prefix. Wider ones skip the prefix.
    pub(crate) fn check_interval(&self, interval: &Interval) -> Result<(), Error> {
        match self.adopted(interval).next() {
            Some((keyspace, _)) if is_refused(keyspace) && lies_within(interval, keyspace) => Err(refusal(keyspace)),
            Some(_) | None => Ok(()),
        }
    }

    /// Checks that `rest`, the unread part of `whole`, has the same keys at `at` as it had under every earlier map.
    pub(crate) fn check_range(&self, whole: &Interval, rest: &Interval, at: Timestamp) -> Result<(), Error> {
        self.check_interval(whole)?;
        self.check_history(rest, at)?;
        // A range within the prefix never skips it, so it has only one answer.
        let has_changed = |keyspace: &&Keyspace| at < keyspace.legacy_since && !lies_within(whole, keyspace);
        match self.adopted(rest).map(|(keyspace, _)| keyspace).find(has_changed) {
            None => Ok(()),
            Some(keyspace) if keyspace.is_legacy_pending() => Err(paused()),
            Some(Keyspace { name, legacy_since, .. }) => {
                let message = format!(
                    "`drover keyspace legacy {name}` changed the keys of this range at {legacy_since}, after the \
                     snapshot at {at}; nothing was changed; start again at a newer timestamp"
                );
                Err(Error::definite(Reason::SnapshotTooOld, message))
            }
        }
    }

    /// Refuses a snapshot in which `interval` had keys of a keyspace that was dropped since, or that may be another
    /// cluster's.
    pub(crate) fn check_history(&self, interval: &Interval, at: Timestamp) -> Result<(), Error> {
        self.check_freed(at, |freed| freed.overlaps(interval))
    }

    /// Like [`Layout::check_history`], for any keys. `touches` tells whether a range of user keys has one of them.
    pub(crate) fn check_freed(&self, at: Timestamp, touches: impl Fn(&Interval) -> bool) -> Result<(), Error> {
        let (all, named) = match self.0 {
            Kind::Plain => return breaks::check(self.1, None, None, at, touches),
            Kind::Default(all, _) => (all, None),
            Kind::Named(keyspace, _, all) => (all, Some(keyspace)),
        };
        breaks::check(self.1, Some(all), named, at, &touches)?;
        let is_affected = |freed: Interval| match self.0 {
            Kind::Named(keyspace, ..) => keyspace.fallback().is_some_and(|fallback| fallback.overlaps(&freed)),
            Kind::Default(..) | Kind::Plain => touches(&freed),
        };
        let mut later = all.freed().iter().rev().take_while(|freed| at < freed.oldest);
        let Some(FreedPrefix { oldest, .. }) = later.find(|freed| is_affected(Interval::under(&freed.prefix))) else {
            return Ok(());
        };
        let message = format!(
            "the snapshot at {at} had keys of a keyspace that was dropped (the oldest is {oldest}); nothing was \
             changed; start again at a newer timestamp"
        );
        Err(Error::definite(Reason::SnapshotTooOld, message))
    }

    /// Like [`Layout::check_freed`], for the snapshot of a transaction.
    pub(crate) fn check_start(&self, at: Timestamp, touches: impl Fn(&Interval) -> bool) -> Result<(), Error> {
        self.check_freed(at, touches).map_err(|error| match error.reason {
            Reason::SnapshotTooOld => error.with_reason(Reason::TxnTooOld),
            _ => error,
        })
    }

    /// The mappings by which `key` was forwarded to keyspaces that are now dropped. Omits those that have recorded no
    /// write with this `not_after`.
    pub(crate) fn dropped(&self, key: &[u8], not_after: Timestamp) -> Vec<KeyMapping> {
        let Kind::Default(all, marker) = self.0 else { return Vec::new() };
        all.freed()
            .iter()
            .filter(|freed| not_after <= freed.records_until)
            .filter(|freed| key.len() > freed.prefix.len() && key.starts_with(&freed.prefix))
            .filter_map(|freed| Some(KeyMapping::new(freed.prefix.clone(), marker.prefix_of(freed.keyspace?))))
            .collect()
    }

    /// Whether every user key is its own route key.
    pub(super) fn is_plain(&self) -> bool {
        matches!(self.0, Kind::Plain)
    }

    /// Whether all keys of `interval` are their own route keys.
    pub(super) fn is_plain_in(&self, interval: &Interval) -> bool {
        !matches!(self.0, Kind::Named(..)) && self.regions(interval).next().is_none()
    }

    /// Raises the start of a range to the lowest possible key.
    pub(crate) fn lower_bound<'k>(&self, start: &'k Bytes) -> &'k Bytes {
        if start.is_empty() && matches!(self.0, Kind::Named(..)) { &FIRST_KEY } else { start }
    }

    pub(crate) fn locate(&self, key: &[u8]) -> Location<'a> {
        match self.0 {
            Kind::Plain => Location::unnamed(KeyMapping::default(), false),
            Kind::Named(keyspace, marker, _) => Location::named(keyspace, marker, false),
            Kind::Default(all, marker) if key.starts_with(marker.as_bytes()) => {
                Location::unnamed(marker.escape(), !all.is_reserved())
            }
            Kind::Default(all, marker) => match all.of_legacy_key(key).filter(|found| has_left_default(found)) {
                Some(keyspace) => Location::named(keyspace, marker, true),
                None => Location::unnamed(KeyMapping::default(), false),
            },
        }
    }

    /// The first span of `interval` in scan order, even if it is refused. `None` if the interval can hold no key.
    pub(crate) fn first_span(&self, interval: &Interval, reverse: bool) -> Option<Span<'a>> {
        let mut start = self.lower_bound(interval.start()).clone();
        let mut end = interval.end().clone();
        let mut regions = self.regions(interval);
        match if reverse { regions.next_back() } else { regions.next() } {
            None => {}
            Some(last) if reverse && *last.end() == end => start = last.start().clone(),
            Some(last) if reverse => start = last.end().as_key()?.clone(),
            Some(first) if *first.start() == start => end = first.end().clone(),
            Some(first) => end = End::Key(first.start().clone()),
        }
        Some(Span { location: self.locate(&start), keys: Interval::new(start, end).ok()? })
    }

    /// The spans of `interval`, including refused ones.
    pub(super) fn all_spans(&self, interval: &Interval) -> impl Iterator<Item = Span<'a>> {
        std::iter::successors(self.first_span(interval, false), move |span| {
            let start = span.keys.end().as_key().filter(|start| interval.contains(start))?;
            self.first_span(&Interval::new(start.clone(), interval.end().clone()).ok()?, false)
        })
    }

    /// The parts of a default interval that need translation, in order. No prefix starts with `ff`, so the marker is
    /// last.
    fn regions(&self, interval: &Interval) -> impl DoubleEndedIterator<Item = Interval> {
        let escaped = match self.0 {
            Kind::Default(_, marker) if meets(interval, marker.as_bytes()) => marker.interval().intersection(interval),
            Kind::Default(..) | Kind::Plain | Kind::Named(..) => None,
        };
        self.adopted(interval).map(|(_, keys)| keys).chain(escaped)
    }

    /// The parts of a default interval that named keyspaces have taken over, in order.
    fn adopted(&self, interval: &Interval) -> impl DoubleEndedIterator<Item = (&'a Keyspace, Interval)> {
        let all = if let Kind::Default(all, _) = self.0 { Some(all) } else { None };
        all.into_iter().flat_map(|all| all.prefixed()).filter_map(move |keyspace| {
            let prefix = keyspace.prefix.as_ref().filter(|p| has_left_default(keyspace) && meets(interval, p))?;
            Some((keyspace, Interval::under(prefix).intersection(interval)?))
        })
    }
}

pub(super) fn marker_of(routes: &RouteMap) -> Option<Marker> {
    routes.keyspaces().marker().map(|bytes| Marker::from_bytes(bytes).expect("the catalog validates the marker"))
}

/// Whether the keys under the keyspace's prefix are no longer ordinary default keys.
fn has_left_default(keyspace: &Keyspace) -> bool {
    !matches!(keyspace.state, KeyspaceState::Alias | KeyspaceState::Switching)
}

fn lies_within(interval: &Interval, keyspace: &Keyspace) -> bool {
    keyspace.prefix.clone().is_some_and(|prefix| Interval::prefix(prefix).covers(interval))
}

/// Whether a key of `interval` starts with `prefix`. Does not allocate.
fn meets(interval: &Interval, prefix: &[u8]) -> bool {
    interval.contains(prefix) || interval.start().starts_with(prefix)
}

//! Derives a request's tenant from its kind and its first key, so that no message needs to carry it.

use bytes::Bytes;
use drover_catalog::RouteMap;
use drover_types::{Interval, KeyspaceId, Marker, RefreshRequest, TxnCommit, WriteKind};

use crate::Group;

/// Whose turn a request uses.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Tenant {
    /// The clients of a keyspace.
    Keyspace(KeyspaceId),
    /// Range deletes and reads of history, in any keyspace: the requests of sweeps, backups and adoptions.
    Background,
}

impl Tenant {
    /// The length of a table that [`Tenant::slot`] indexes.
    pub const SLOTS: usize = 65;

    /// The keyspace that stores a route key. Without a key or a map, it is the default one.
    pub fn of_key(key: Option<&Bytes>, routes: Option<&RouteMap>) -> Self {
        let marker = routes.and_then(|routes| Marker::from_bytes(routes.keyspaces().marker()?));
        let decoded = marker.zip(key).and_then(|(marker, key)| marker.decode(key));
        Self::Keyspace(decoded.map_or(KeyspaceId::DEFAULT, |(keyspace, _)| keyspace))
    }

    /// The tenant of a write.
    pub fn of_write(kind: &WriteKind, routes: Option<&RouteMap>) -> Self {
        match kind {
            WriteKind::DeleteRange { .. } => Self::Background,
            kind => Self::of_key(Some(kind.record_key()), routes),
        }
    }

    /// An index into a table that needs no lock or clean-up. Keyspaces whose ids differ by a multiple of 64 share one.
    pub fn slot(self) -> usize {
        match self {
            Self::Background => 0,
            Self::Keyspace(KeyspaceId(id)) => 1 + id as usize % (Self::SLOTS - 1),
        }
    }
}

/// A request that reads keys of one keyspace.
pub(crate) trait Keyed {
    fn first_key(&self) -> Option<&Bytes>;
}

impl Keyed for Bytes {
    fn first_key(&self) -> Option<&Bytes> {
        Some(self)
    }
}

impl Keyed for Vec<Bytes> {
    fn first_key(&self) -> Option<&Bytes> {
        self.first()
    }
}

impl Keyed for TxnCommit {
    fn first_key(&self) -> Option<&Bytes> {
        self.mutations.first().map(|mutation| &mutation.key)
    }
}

impl Keyed for RefreshRequest {
    fn first_key(&self) -> Option<&Bytes> {
        self.reads.keys.first().or(self.reads.intervals.first().map(Interval::start))
    }
}

impl Group {
    pub(crate) fn tenant(&self, request: &impl Keyed) -> Tenant {
        Tenant::of_key(request.first_key(), self.timestamps.routes().as_deref())
    }
}

//! The route keys of keyspaces.
//!
//! The default keyspace may use every key, so no prefix is free. A cluster therefore draws a random [`Marker`] M:
//!
//! ```text
//! default key that does not start with M    unchanged
//! default key  M | x                        M | 00 | x
//! key k of keyspace ID                      M | 01 | ID (4, BE) | k
//! ```
//!
//! Each line replaces one prefix with another ([`KeyMapping`]), which preserves the order within a keyspace.

use std::fmt;

use bytes::Bytes;

use crate::{End, Interval};

const ESCAPED: u8 = 0;
const NAMED: u8 = 1;

/// Identifies a keyspace. Never reused.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
#[serde(transparent)]
pub struct KeyspaceId(pub u32);

impl KeyspaceId {
    /// The keyspace of requests that name none.
    pub const DEFAULT: KeyspaceId = KeyspaceId(0);
    /// Holds the positions of the feeds. It has no name, and only nodes read or write it.
    pub const FEEDS: KeyspaceId = KeyspaceId(u32::MAX - 1);
}

impl fmt::Display for KeyspaceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The prefix of the route keys of all named keyspaces: `ff` and 16 random bytes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct Marker([u8; 17]);

impl Marker {
    /// The bytes that a named keyspace adds to each key.
    pub const OVERHEAD_BYTES: usize = size_of::<Self>() + 1 + size_of::<KeyspaceId>();

    /// Creates a marker.
    pub fn new(random: [u8; 16]) -> Self {
        let mut bytes = [u8::MAX; 17];
        bytes[1..].copy_from_slice(&random);
        Self(bytes)
    }

    /// The inverse of [`Marker::as_bytes`].
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        bytes.strip_prefix(&[u8::MAX])?.try_into().ok().map(Self::new)
    }

    /// The whole prefix.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// The keys that start with the marker.
    pub fn interval(&self) -> Interval {
        Interval::prefix(self.0.to_vec())
    }

    /// The prefix of a named keyspace's route keys.
    pub fn prefix_of(&self, keyspace: KeyspaceId) -> Bytes {
        [&self.0[..], &[NAMED], &keyspace.0.to_be_bytes()].concat().into()
    }

    /// The mapping of the default keys that start with the marker.
    pub fn escape(&self) -> KeyMapping {
        KeyMapping::new(self.0.to_vec(), [&self.0[..], &[ESCAPED]].concat())
    }

    /// Returns the keyspace that stores `route_key` and its key there, or `None` if no key is encoded that way.
    pub fn decode(&self, route_key: &Bytes) -> Option<(KeyspaceId, Bytes)> {
        match route_key.strip_prefix(&self.0) {
            None => Some((KeyspaceId::DEFAULT, route_key.clone())),
            Some([ESCAPED, ..]) => Some((KeyspaceId::DEFAULT, self.escape().user_key(route_key)?)),
            Some([NAMED, rest @ ..]) => {
                let keyspace = KeyspaceId(u32::from_be_bytes(*rest.first_chunk()?));
                (keyspace != KeyspaceId::DEFAULT).then(|| (keyspace, route_key.slice(Self::OVERHEAD_BYTES..)))
            }
            Some(_) => None,
        }
    }
}

impl Interval {
    /// The keys that start with `prefix` and are longer than it. Keys are never empty, so these are the keys of a
    /// keyspace that is stored under `prefix`.
    pub fn under(prefix: &[u8]) -> Self {
        Self::new([prefix, &[0]].concat(), Self::prefix(prefix.to_vec()).end().clone())
            .expect("a key with the prefix lies below the end of the prefix")
    }
}

/// Maps user keys to route keys by replacing a prefix. The default mapping changes nothing.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct KeyMapping {
    user: Bytes,
    stored: Bytes,
}

impl KeyMapping {
    /// Maps `user | x` to `stored | x`.
    pub fn new(user: impl Into<Bytes>, stored: impl Into<Bytes>) -> Self {
        Self { user: user.into(), stored: stored.into() }
    }

    /// The prefix of the user keys.
    pub fn user_prefix(&self) -> &Bytes {
        &self.user
    }

    /// The prefix of the route keys.
    pub fn stored_prefix(&self) -> &Bytes {
        &self.stored
    }

    /// The route key of `key`.
    ///
    /// # Panics
    /// If `key` lacks the user prefix.
    pub fn route_key(&self, key: &Bytes) -> Bytes {
        replace(key, &self.user, &self.stored).expect("the mapping was chosen for this key")
    }

    /// The user key of `route_key`, if it has the stored prefix.
    pub fn user_key(&self, route_key: &Bytes) -> Option<Bytes> {
        replace(route_key, &self.stored, &self.user)
    }

    /// The route keys of those keys in `keys` that have the user prefix.
    ///
    /// # Panics
    /// If the first key lacks it.
    pub fn route_interval(&self, keys: &Interval) -> Interval {
        Interval::new(self.route_key(keys.start()), replace_end(keys.end(), &self.user, &self.stored))
            .expect("a mapping preserves order")
    }

    /// Converts an upper bound of route keys, which is not below the stored prefix, to one of user keys.
    pub fn user_end(&self, end: &End) -> End {
        replace_end(end, &self.stored, &self.user)
    }
}

fn replace(key: &Bytes, from: &[u8], to: &[u8]) -> Option<Bytes> {
    let rest = key.strip_prefix(from)?;
    Some(if to.is_empty() { key.slice(from.len()..) } else { [to, rest].concat().into() })
}

fn replace_end(end: &End, from: &[u8], to: &Bytes) -> End {
    let key = end.as_key().and_then(|key| replace(key, from, to));
    key.map_or_else(|| Interval::prefix(to.clone()).end().clone(), End::Key)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn bytes() -> impl Strategy<Value = Bytes> {
        prop::collection::vec(prop::sample::select(vec![0, 1, 2, 0xfe, 0xff]), 0..4).prop_map(Bytes::from)
    }

    fn encode(marker: Marker, keyspace: KeyspaceId, key: &Bytes) -> Bytes {
        match keyspace {
            KeyspaceId::DEFAULT if key.starts_with(marker.as_bytes()) => marker.escape().route_key(key),
            KeyspaceId::DEFAULT => key.clone(),
            named => KeyMapping::new("", marker.prefix_of(named)).route_key(key),
        }
    }

    #[test]
    fn golden_bytes() {
        let marker = Marker::new(*b"0123456789abcdef");
        assert_eq!(marker.prefix_of(KeyspaceId(258)), b"\xff0123456789abcdef\x01\0\0\x01\x02"[..]);
        assert_eq!(marker.escape().stored_prefix(), &b"\xff0123456789abcdef\0"[..]);
        assert_eq!(Marker::from_bytes(marker.as_bytes()), Some(marker));
        assert_eq!(Marker::from_bytes(b"\xfe0123456789abcdef"), None);
        for tail in [&b""[..], b"\x01\0\0\x01", b"\x01\0\0\0\0k", b"\x02"] {
            assert_eq!(marker.decode(&[marker.as_bytes(), tail].concat().into()), None);
        }
    }

    proptest! {
        #[test]
        fn keys_round_trip_and_keep_their_order(
            fill in prop::sample::select(vec![0, 1, 0xff]),
            id in prop::sample::select(vec![0, 1, u32::MAX]),
            keys in prop::array::uniform2((prop::sample::select(vec![0, 1, 16, 17, 18, 22]), bytes())),
        ) {
            let marker = Marker::new([fill; 16]);
            let id = KeyspaceId(id);
            let lookalike = marker.prefix_of(KeyspaceId(1));
            let [a, b] = keys.map(|(shared, tail)| Bytes::from([&lookalike[..shared], &tail[..]].concat()));
            prop_assert_eq!(encode(marker, id, &a).cmp(&encode(marker, id, &b)), a.cmp(&b));
            prop_assert_eq!(marker.decode(&encode(marker, id, &a)), Some((id, a)));
        }

        #[test]
        fn an_interval_maps_to_exactly_its_keys([user, stored, start, end, key] in prop::array::uniform5(bytes())) {
            let mapping = KeyMapping::new(user.clone(), stored.clone());
            let [start, end] = [start, end].map(|tail| Bytes::from([&user[..], &tail[..]].concat()));
            let ends = [End::Key(end), Interval::prefix(user).end().clone()];
            for keys in ends.into_iter().filter_map(|end| Interval::new(start.clone(), end).ok()) {
                let mapped = mapping.route_interval(&keys);
                prop_assert_eq!(&mapping.user_end(mapped.end()), keys.end());
                for route_key in [key.clone(), [&stored[..], &key[..]].concat().into()] {
                    let expect = mapping.user_key(&route_key).is_some_and(|key| keys.contains(&key));
                    prop_assert_eq!(mapped.contains(&route_key), expect);
                }
            }
        }
    }
}

//! The keys that a user's grants cover in each keyspace.
//!
//! A grant on a keyspace also covers the same keys under its prefix in `default`, and a fallback grant equals its
//! conversion. A wider grant on `default` covers only requests that are sent to `default`. None of this depends on the
//! state of an adoption, so a user keeps its rights throughout one.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_catalog::access::{ALL_KEYSPACES, Grant};
use drover_catalog::keyspace::Keyspaces;
use drover_types::protocols::Protocol;
use drover_types::{KeyspaceId, Marker};

use super::key_set::KeySet;

/// The rights in one keyspace, on the keys that clients send.
#[derive(Debug)]
pub struct KeyRights {
    pub read: KeySet,
    pub write: KeySet,
}

/// The rights in all keyspaces.
#[derive(Debug)]
pub struct Rights {
    default: KeyRights,
    named: BTreeMap<u32, KeyRights>,
    /// For the keyspaces that no grant names.
    others: KeyRights,
    /// The route keys whose routes are listed.
    pub visible: KeySet,
    /// The route keys that may be named.
    pub readable: KeySet,
    /// Whether the user may read every key of every keyspace.
    pub reads_everything: bool,
}

/// Prefixes, each with whether it is for writing.
type Prefixes = Vec<(Bytes, bool)>;

impl Rights {
    pub fn unlimited() -> Self {
        let grants = [Grant::ReadIn, Grant::WriteIn].map(|grant| grant(ALL_KEYSPACES.to_owned(), Bytes::new()));
        Self::new(grants.iter(), &Keyspaces::default())
    }

    pub fn new<'a>(grants: impl Iterator<Item = &'a Grant>, keyspaces: &Keyspaces) -> Self {
        let mut default = Prefixes::new();
        let mut named = BTreeMap::<_, Prefixes>::new();
        let mut everywhere = Prefixes::new();
        for grant in grants.map(|grant| grant.converted(keyspaces)) {
            let writes = matches!(grant, Grant::Write(_) | Grant::WriteIn(..));
            match grant {
                Grant::Read(prefix) | Grant::Write(prefix) => default.push((prefix, writes)),
                Grant::ReadIn(name, prefix) | Grant::WriteIn(name, prefix) => match keyspaces.named(&name) {
                    Some(keyspace) => named.entry(keyspace.id).or_default().push((prefix, writes)),
                    None => everywhere.extend((name == ALL_KEYSPACES).then_some((prefix, writes))),
                },
                Grant::Backup => {}
            }
        }
        named.values_mut().chain([&mut default]).for_each(|prefixes| prefixes.extend_from_slice(&everywhere));

        let mut primaries = Prefixes::new();
        for keyspace in keyspaces.iter() {
            if let Some(served) = &keyspace.served {
                for (prefix, _) in named.entry(keyspace.id).or_insert_with(|| everywhere.clone()) {
                    *prefix = Protocol::named(&served.protocol).stored_prefix(prefix);
                }
            }
            for (prefix, writes) in named.get(&keyspace.id).unwrap_or(&everywhere) {
                let under = |start: &Bytes| Bytes::from([&start[..], prefix].concat());
                default.extend(keyspace.prefix.as_ref().map(|start| (under(start), *writes)));
                primaries.extend(keyspaces.primary(keyspace.id).map(|primary| (under(primary.start()), *writes)));
            }
        }
        let [visible, readable] = [true, false].map(|with_writes| {
            let set = |prefixes: &Prefixes| {
                let wanted = prefixes.iter().filter(|(_, writes)| with_writes || !writes);
                KeySet::of_prefixes(wanted.map(|(prefix, _)| prefix))
            };
            let mut keys = set(&default);
            if let Some(marker) = keyspaces.marker().and_then(|marker| Marker::from_bytes(marker)) {
                keys.replace(&marker.interval(), set(&primaries));
            }
            keys
        });
        let mut all = keyspaces.iter().map(|one| named.get(&one.id).unwrap_or(&everywhere)).chain([&default]);
        let reads_everything = all.all(|prefixes| prefixes.contains(&(Bytes::new(), false)));
        let named = named.iter().map(|(id, prefixes)| (*id, KeyRights::new(prefixes))).collect();
        Self {
            default: KeyRights::new(&default),
            named,
            others: KeyRights::new(&everywhere),
            visible,
            readable,
            reads_everything,
        }
    }

    pub fn of(&self, keyspace: KeyspaceId) -> &KeyRights {
        match keyspace {
            KeyspaceId::DEFAULT => &self.default,
            KeyspaceId(id) => self.named.get(&id).unwrap_or(&self.others),
        }
    }
}

impl KeyRights {
    fn new(prefixes: &Prefixes) -> Self {
        let set = |wanted| {
            KeySet::of_prefixes(prefixes.iter().filter(|(_, writes)| *writes == wanted).map(|(prefix, _)| prefix))
        };
        Self { read: set(false), write: set(true) }
    }
}

#[cfg(test)]
mod tests {
    use drover_catalog::keyspace::{Keyspace, KeyspaceState, Served};

    use super::*;

    #[test]
    fn a_zero_byte_in_a_grant_means_the_same_byte_in_a_protocols_key() {
        let cases: [(_, _, &[u8], &[u8]); 2] =
            [("redis", "t\0", b"t\0\xffa\0\x01", b"t\0\x01"), ("etcd", "\0", b"\0\x01a", b"\0\0c")];
        for (protocol, prefix, inside, outside) in cases {
            let mut keyspace = Keyspace::new(1, "app".into(), None, KeyspaceState::Complete);
            keyspace.served = Some(Served::new(protocol.into(), true, None));
            let keyspaces = Keyspaces::new(Default::default(), None, true, [keyspace]);
            for name in ["app", ALL_KEYSPACES] {
                let rights = Rights::new([Grant::ReadIn(name.into(), prefix.into())].iter(), &keyspaces);
                assert_eq!([inside, outside].map(|row| rights.of(KeyspaceId(1)).read.contains(row)), [true, false]);
            }
        }
    }

    #[test]
    fn a_grant_covers_its_own_keys_under_both_names_and_no_others() {
        let marker = Marker::new([7; 16]);
        let app = Keyspace::new(1, "app".into(), Some("app/".into()), KeyspaceState::Alias);
        let other = Keyspace::new(2, "other".into(), None, KeyspaceState::Complete);
        let keyspaces = Keyspaces::new(Default::default(), Some(marker.as_bytes().to_vec().into()), true, [app, other]);
        let keys = [(0, "k"), (0, "app/k"), (1, "k"), (1, "l"), (2, "k"), (3, "k")];
        for (grant, expected) in [
            (Grant::Read("".into()), "xx...."),
            (Grant::Read("app".into()), ".x...."),
            (Grant::Read(marker.prefix_of(KeyspaceId(2))), "......"),
            (Grant::Read("app/".into()), ".xxx.."),
            (Grant::Read("app/k".into()), ".xx..."),
            (Grant::ReadIn("app".into(), "k".into()), ".xx..."),
            (Grant::ReadIn("other".into(), "".into()), "....x."),
            (Grant::ReadIn("gone".into(), "".into()), "......"),
            (Grant::ReadIn("*".into(), "k".into()), "xxx.xx"),
            (Grant::ReadIn("*".into(), "".into()), "xxxxxx"),
        ] {
            let rights = Rights::new([&grant].into_iter(), &keyspaces);
            for ((id, key), mark) in keys.into_iter().zip(expected.chars()) {
                let KeyRights { read, write } = rights.of(KeyspaceId(id));
                let key = key.as_bytes();
                assert_eq!((read.contains(key), write.contains(key)), (mark == 'x', false), "{grant} in {id}");
                if let Some(primary) = keyspaces.get(id).and(keyspaces.primary(id)) {
                    let found =
                        [&rights.visible, &rights.readable].map(|set| set.contains(&[primary.start(), key].concat()));
                    assert_eq!(found, [mark == 'x'; 2], "{grant}");
                }
            }
            assert_eq!(rights.reads_everything, !expected.contains('.'), "{grant}");
        }
    }
}

//! All keys and leases of a member, with digests in place of the values.

use std::collections::BTreeMap;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_128;

use super::member::{Member, NUL};
use crate::{Monitor, Phase, Result, show_key};

#[derive(PartialEq, Eq)]
pub struct Entry {
    create_revision: i64,
    mod_revision: i64,
    lease: i64,
    digest: u128,
    /// The size of the key and its value.
    pub bytes: usize,
}

pub struct Snapshot {
    pub revision: i64,
    pub keys: BTreeMap<Bytes, Entry>,
    /// The granted TTLs, by id.
    pub leases: BTreeMap<i64, i64>,
}

impl Snapshot {
    /// Leases have no history, so they are read just after the revision. The keys of one that has ended are left out.
    /// The keys are counted as `phase`.
    pub async fn read(member: &Member, phase: Phase, monitor: &dyn Monitor) -> Result<Self> {
        let (count, revision) = member.count().await?;
        let leases = member.leases(monitor).await?;
        let mut keys = BTreeMap::new();
        let mut next = Some(NUL);
        monitor.begin(phase, count);
        while let Some(start) = next {
            let (page, _) = member.page(&start, revision).await?;
            for kv in page.kvs.iter().filter(|kv| kv.lease == 0 || leases.contains_key(&kv.lease)) {
                let create_revision = kv.create_revision;
                let mod_revision = kv.mod_revision;
                let lease = kv.lease;
                let digest = xxh3_128(&kv.value);
                let bytes = kv.key.len() + kv.value.len();
                // A slice of the page would keep its values in memory.
                let key = Bytes::copy_from_slice(&kv.key);
                keys.insert(key, Entry { create_revision, mod_revision, lease, digest, bytes });
            }
            monitor.advance(page.kvs.len() as u64);
            next = page.kvs.last().filter(|_| page.more).map(|last| [&last.key[..], &NUL].concat().into());
        }
        Ok(Self { revision, keys, leases })
    }

    /// The keys in the order of their creation. Those of one revision are in key order, as in Drover's sorts.
    pub fn in_create_order(&self) -> Vec<(&Bytes, &Entry)> {
        let mut keys = Vec::from_iter(&self.keys);
        keys.sort_by_key(|(_, entry)| entry.create_revision);
        keys
    }

    /// Names a key whose value, lease or place in the order of creation differs in `copy`.
    pub fn difference(&self, copy: &Self) -> Option<String> {
        let mut pairs = self.in_create_order().into_iter().zip(copy.in_create_order());
        match pairs.find(|((key, a), (other, b))| (key, a.digest, a.lease) != (other, b.digest, b.lease)) {
            _ if self.keys.len() != copy.keys.len() => Some("the number of keys".to_owned()),
            found => found.map(|((key, _), _)| format!("the key {}", show_key(key))),
        }
    }

    /// Names something that a client changed before `later`. Leases end without clients, and take their keys along.
    pub fn change(&self, later: &Self) -> Option<String> {
        let put = later.keys.iter().find(|(key, entry)| self.keys.get(*key) != Some(*entry));
        let mut kept =
            self.keys.iter().filter(|(_, entry)| entry.lease == 0 || later.leases.contains_key(&entry.lease));
        if let Some((key, _)) = put.or_else(|| kept.find(|(key, _)| !later.keys.contains_key(*key))) {
            return Some(format!("the key {}", show_key(key)));
        }
        let granted = later.leases.iter().find(|(id, ttl)| self.leases.get(*id) != Some(*ttl));
        granted.map(|(id, _)| format!("the lease {id:x}"))
    }
}

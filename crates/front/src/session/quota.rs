//! Refuses new data for a keyspace that is over its quota. The route map says which ones are.

use drover_catalog::keyspace::Keyspace;
use drover_keys::KeyspaceId;
use drover_kv::node::{Detail, Error, TxnUpdate, WriteKind};
use drover_kv::{Expectation, Reason, Update};

use super::Session;
use crate::describe::Keys;
use crate::node::Request;

/// The largest value with which a native lock is renewed in spite of a quota.
const RENEWAL_BYTES: usize = 1 << 10;

impl Session {
    /// Checks that a named keyspace is not over its quota.
    ///
    /// # Errors
    /// A definite `DISK_FULL`.
    pub fn check_quota(&self, keyspace: KeyspaceId) -> Result<(), Error> {
        check(self.front()?.coordinator().routes().current().keyspaces().get(keyspace.0))
    }

    /// Whether a keyspace has kept growing since it exceeded its quota.
    pub fn is_quota_overrun(&self, keyspace: KeyspaceId) -> bool {
        let Ok(front) = self.front() else { return false };
        let quota = front.coordinator().routes().current().keyspaces().get(keyspace.0).and_then(|found| found.quota);
        quota.is_some_and(|quota| quota.is_overrun)
    }

    /// Checks a native request that adds data. In `default`, a key under a keyspace's prefix belongs to that keyspace.
    pub(super) fn check_native_quota(&self, keyspace: KeyspaceId, keys: Keys<'_>) -> Result<(), Error> {
        if keyspace != KeyspaceId::DEFAULT {
            return self.check_quota(keyspace);
        }
        let routes = self.front()?.coordinator().routes().current();
        let check_key = |key: &[u8]| check(routes.keyspaces().of_legacy_key(key).filter(|owner| !owner.refuse));
        match keys {
            Keys::Write(key) | Keys::ReadWrite(key) => check_key(key),
            Keys::Commit(mutations, _) => {
                mutations.iter().filter(|one| one.update != TxnUpdate::Delete).try_for_each(|one| check_key(&one.key))
            }
            _ => Ok(()),
        }
    }
}

/// Whether a request renews a lock or a leadership. It cannot add a key.
pub(super) fn is_renewal(request: &Request) -> bool {
    matches!(
        request.inner(),
        Request::Write {
            kind: WriteKind::CompareAndSet {
                expect: Expectation::Version(_),
                update: Update::Put { value, ttl_ms: Some(_) },
                ..
            },
            ..
        } if value.len() <= RENEWAL_BYTES
    )
}

fn check(keyspace: Option<&Keyspace>) -> Result<(), Error> {
    match keyspace {
        Some(Keyspace { name, quota: Some(quota), .. }) if quota.is_exceeded() => {
            let message = format!(
                "keyspace {name} is over its quota of {} bytes; nothing was changed; consume or delete data, or raise \
                 it with `drover keyspace quota {name} --bytes SIZE`",
                quota.bytes
            );
            Err(Error::definite(Reason::DiskFull, message).with_detail(Detail::OverQuota))
        }
        Some(_) | None => Ok(()),
    }
}

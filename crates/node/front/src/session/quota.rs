//! Refuses new data for a keyspace that is over its quota. The route map says which ones are.

use std::time::Instant;

use bytes::Bytes;
use drover_catalog::keyspace::{Keyspace, Quota};
use drover_datadir::disk::DiskUse;
use drover_types::{Detail, Error, Expectation, Interval, KeyspaceId, Reason, TxnUpdate, Update, WriteKind};
use drover_wire::ReadOptions;

use super::Session;
use crate::describe::Keys;
use crate::front::Execution;
use crate::{Request, op};

/// The largest value with which a native lock is renewed in spite of a quota.
const RENEWAL_BYTES: usize = 1 << 10;
/// The longest fencing token in a lock's record.
const TOKEN_BYTES: usize = 20;

impl Session {
    /// Checks that a named keyspace is not over its quota.
    ///
    /// # Errors
    /// A definite `DISK_FULL`.
    pub fn check_quota(&self, keyspace: KeyspaceId) -> Result<(), Error> {
        check(self.front()?.coordinator().routes().current().keyspaces().get(keyspace.0))
    }

    /// The quota of a keyspace that is over it, and the latest count of its bytes that this node has received.
    pub fn exceeded_quota(&self, keyspace: KeyspaceId) -> Option<(Quota, Option<u64>)> {
        let front = self.front().ok()?;
        let quota = front.coordinator().routes().current().keyspaces().get(keyspace.0)?.quota?;
        quota.is_exceeded().then(|| (quota, front.quota_usage().get(&keyspace.0).copied()))
    }

    /// Whether a [`renewal`] leaves its key no larger, so that a quota need not refuse it.
    pub(super) async fn keeps_size(
        &self,
        keyspace: KeyspaceId,
        (key, value): (Bytes, Bytes),
        deadline: Instant,
    ) -> Result<bool, Error> {
        let request = Request::Get { key, options: ReadOptions::default() }.in_keyspace(keyspace);
        let get = Execution { request, commit_by: None, disk_use: DiskUse::Negligible, deadline };
        let answer = self.front()?.attempt(self.sender(), get, &|_| Ok(()), ()).await?;
        // Without a key the comparison fails, which tells the holder that it has lost the lock.
        let Some(current) = op::request::GET.check(answer)?.version else { return Ok(true) };
        Ok(bytes_without_token(&value) <= bytes_without_token(&current.value))
    }

    /// Checks a native request that adds data. In `default`, a key under a keyspace's prefix belongs to that keyspace.
    pub(super) fn check_native_quota(&self, keyspace: KeyspaceId, keys: Keys<'_>) -> Result<(), Error> {
        // A backup may exceed its own quota.
        if self.follower.is_some() {
            return Ok(());
        }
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
            Keys::ReadWriteRange(range) => {
                let is_written = |prefix: &Bytes| Interval::under(prefix).overlaps(range);
                let mut owners = routes.keyspaces().prefixed().filter(|owner| !owner.refuse);
                owners.try_for_each(|owner| check(owner.prefix.as_ref().is_some_and(is_written).then_some(owner)))
            }
            _ => Ok(()),
        }
    }
}

/// The key and value of a request that may renew a lock or a leadership. It cannot add a key.
pub(super) fn renewal(request: &Request) -> Option<(Bytes, Bytes)> {
    match request.inner() {
        Request::Write {
            kind:
                WriteKind::CompareAndSet {
                    key,
                    expect: Expectation::Version(_),
                    update: Update::Put { value, ttl_ms: Some(_) },
                },
            ..
        } if value.len() <= RENEWAL_BYTES => Some((key.clone(), value.clone())),
        _ => None,
    }
}

/// The first renewal of a lock fills in its token, which is the third word of its record.
fn bytes_without_token(record: &[u8]) -> usize {
    record.len() - record.split(|byte| *byte == b' ').nth(2).map_or(0, |token| token.len().min(TOKEN_BYTES))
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

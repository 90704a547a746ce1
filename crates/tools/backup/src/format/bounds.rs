//! Hides the users' keys that a job names: ranges, the bounds of spans, and the prefixes of keyspaces.
//!
//! The stored job has placeholders, and keeps the real keys in one age-encrypted file. For a backup, the file is
//! encrypted to the recipients and to the cluster's [`BoundsKey`], so resuming needs no age identity. For a restore, it
//! is encrypted to the identities that the restore runs with.

use std::collections::HashMap;

use bytes::Bytes;
use drover_client::Interval;
use ring::hmac;
use serde::{Deserialize, Serialize};

use super::encryption::{Encrypted, Identities, Recipients};
use super::fact::Fact;
use super::text::{self, Text};
use crate::{BackupJob, RestoreJob};

/// Placeholder for a non-empty prefix. Code that cannot decrypt the prefix only checks whether it is empty.
const HIDDEN_PREFIX: Bytes = Bytes::from_static(b"?");

/// The key that protects a backup's bounds. It is derived from a secret that the cluster stores and that no repository
/// contains. It cannot decrypt rows or settings.
pub struct BoundsKey(hmac::Key);

impl BoundsKey {
    pub fn new(secret: &[u8]) -> Self {
        Self(hmac::Key::new(hmac::HMAC_SHA256, secret))
    }

    pub fn identity(&self) -> Identities {
        Identities::from_bytes(hmac::sign(&self.0, b"identity").as_ref())
    }

    /// A keyed digest of `range`, for comparing ranges without decrypting them. A reader who lacks the key cannot use
    /// it to confirm a guessed range.
    pub fn digest(&self, range: &Interval) -> String {
        let json = serde_json::to_vec(&range.to_json()).expect("a range has a JSON form");
        hex::encode(&hmac::sign(&self.0, &json).as_ref()[..16])
    }
}

/// The encrypted keys of a job.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Bounds {
    file: Encrypted,
    /// Whether this copy of the job has the keys instead of placeholders.
    #[serde(skip)]
    is_open: bool,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct BackupKeys {
    #[serde(with = "text")]
    range: Interval,
    #[serde(with = "text")]
    splits: Vec<Bytes>,
    /// The prefix and the splits of each keyspace.
    keyspaces: Vec<KeyspaceKeys>,
}

#[derive(Clone, Serialize, Deserialize)]
struct KeyspaceKeys(#[serde(with = "text")] Bytes, #[serde(with = "text")] Vec<Bytes>);

/// The range and the target.
#[derive(Serialize, Deserialize)]
struct RestoreKeys(#[serde(with = "text")] Interval, #[serde(with = "text")] Interval);

impl BackupJob {
    pub(crate) fn encrypt_bounds(&mut self, recipients: &Recipients) {
        let keyspaces = self.keyspaces.iter().map(|one| KeyspaceKeys(one.prefix.clone(), one.splits.clone())).collect();
        let keys = BackupKeys { range: self.range.clone(), splits: self.splits.clone(), keyspaces };
        self.bounds = Some(Bounds { file: Encrypted::new(&keys, recipients), is_open: true });
    }

    /// The job as a repository stores it.
    pub(crate) fn stored(&self) -> Self {
        let mut job = self.clone();
        if let Some(bounds) = &mut job.bounds {
            bounds.is_open = false;
            job.range = Interval::all();
            job.splits = Vec::new();
            for one in &mut job.keyspaces {
                one.prefix = if one.prefix.is_empty() { Bytes::new() } else { HIDDEN_PREFIX };
                one.splits.clear();
            }
        }
        job
    }

    /// Whether it has placeholders instead of keys.
    pub(crate) fn hides_bounds(&self) -> bool {
        self.bounds.as_ref().is_some_and(|bounds| !bounds.is_open)
    }

    /// Whether its range is bounded, and [`BackupJob::range`] only a placeholder.
    pub fn hides_range(&self) -> bool {
        self.range_digest.is_some() && self.hides_bounds()
    }

    /// Replaces the placeholders, if `identities` can decrypt the keys.
    pub(crate) fn open_bounds(&mut self, identities: &Identities) {
        self.open_with(|file| file.open(identities).ok());
    }

    fn open_with(&mut self, decrypt: impl FnOnce(&Encrypted) -> Option<BackupKeys>) {
        let Some(bounds) = &mut self.bounds else { return };
        let Some(keys) = decrypt(&bounds.file).filter(|keys| keys.keyspaces.len() == self.keyspaces.len()) else {
            return;
        };
        bounds.is_open = true;
        self.range = keys.range;
        self.splits = keys.splits;
        for (one, KeyspaceKeys(prefix, splits)) in self.keyspaces.iter_mut().zip(keys.keyspaces) {
            one.prefix = prefix;
            one.splits = splits;
        }
    }
}

impl RestoreJob {
    /// The job as a repository stores it, with its keys encrypted to `identities`.
    pub(crate) fn encrypted(&self, identities: &Identities) -> Self {
        let file = Encrypted::new(&RestoreKeys(self.range.clone(), self.target.clone()), &identities.recipients());
        let bounds = Some(Bounds { file, is_open: false });
        Self { range: Interval::all(), target: Interval::all(), bounds, ..self.clone() }
    }

    /// Whether its range and its target are only placeholders.
    pub fn hides_range(&self) -> bool {
        self.bounds.is_some()
    }

    pub(crate) fn open_bounds(&mut self, identities: &Identities) {
        if let Some(Ok(RestoreKeys(range, target))) = self.bounds.as_ref().map(|bounds| bounds.file.open(identities)) {
            self.range = range;
            self.target = target;
            self.bounds = None;
        }
    }
}

/// Caches the decrypted keys of the backups in the last catalog read. A standby's follower reads the catalog often, and
/// must not decrypt them each time.
#[derive(Default)]
pub struct Opened(HashMap<Encrypted, Option<BackupKeys>>);

impl Opened {
    pub fn open_backups(&mut self, facts: &mut [Fact], identities: &Identities) {
        let mut known = std::mem::take(&mut self.0);
        for fact in facts {
            let Fact::Begun(job) = fact else { continue };
            job.open_with(|file| {
                let (file, keys) =
                    known.remove_entry(file).unwrap_or_else(|| (file.clone(), file.open(identities).ok()));
                self.0.insert(file, keys.clone());
                keys
            });
        }
    }
}

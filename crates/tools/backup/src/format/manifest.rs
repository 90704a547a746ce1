//! The manifest of a backup, in an envelope.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_client::Interval;
use object_store::path::Path;
use serde::{Deserialize, Serialize};

use super::encryption::{Encrypted, Identities, Recipients};
use super::fact::{BackupJob, Summary};
use super::id::Id;
use super::{checksum, envelope, is_default, text};
use crate::Damage;

pub const KIND: &str = "drover-manifest";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    pub job: BackupJob,
    /// In order of spans and keys.
    pub parts: Vec<PartEntry>,
    /// Only a backup of all keys has them.
    pub settings: Option<Settings>,
    /// Replaces `settings` in an encrypted backup.
    #[serde(default, skip_serializing_if = "is_default")]
    pub encrypted_settings: Option<Encrypted>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct PartEntry {
    pub span: u32,
    pub number: u32,
    /// All keys if the part is encrypted.
    #[serde(with = "text")]
    pub keys: Interval,
    pub rows: u64,
    pub bytes: u64,
    pub index_bytes: u32,
    pub index_checksum: u64,
}

/// What a cluster stores besides its keys.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Settings {
    /// Users and roles, as the cluster exports them. Tokens too, if [`BackupJob::tokens`] is set. A backup appends
    /// the quotas.
    #[serde(with = "text")]
    pub access: Bytes,
    /// The balance policy.
    pub balance: BTreeMap<String, String>,
    /// The keyspace policy.
    #[serde(default, skip_serializing_if = "is_default")]
    pub adopt: bool,
}

impl Manifest {
    pub fn new(job: BackupJob, parts: Vec<PartEntry>, mut settings: Option<Settings>, recipients: &Recipients) -> Self {
        let secret = settings.take_if(|_| !recipients.is_empty());
        let encrypted_settings = secret.map(|settings| Encrypted::new(&settings, recipients));
        Self { job: job.stored(), parts, settings, encrypted_settings }
    }

    pub fn read_settings(&self, identities: &Identities) -> Result<Option<Settings>, Damage> {
        let Some(encrypted) = &self.encrypted_settings else { return Ok(self.settings.clone()) };
        encrypted.open(identities).map(Some).map_err(|reason| Damage::new(&Self::path(&self.job.id), reason))
    }

    pub fn path(backup: &Id) -> Path {
        format!("data/{backup}/manifest").into()
    }

    pub fn encode(&self) -> Bytes {
        envelope::seal(KIND, self).into()
    }

    pub fn decode(file: &[u8]) -> Result<Self, String> {
        let (manifest, bytes) = envelope::open(KIND, file)?;
        if bytes == file.len() { Ok(manifest) } else { Err("it has bytes after its end".to_owned()) }
    }

    /// `file` is the stored manifest.
    pub fn summary(&self, file: &[u8]) -> Summary {
        Summary {
            parts: self.parts.len() as u64,
            rows: self.parts.iter().map(|part| part.rows).sum(),
            bytes: self.parts.iter().map(|part| part.bytes).sum(),
            settings: self.settings.is_some() || self.encrypted_settings.is_some(),
            manifest_checksum: checksum(file),
        }
    }
}

impl PartEntry {
    pub fn check_size(&self, bytes: u64) -> Result<(), String> {
        if bytes == self.bytes { Ok(()) } else { Err(format!("it has {bytes} bytes instead of {}", self.bytes)) }
    }
}

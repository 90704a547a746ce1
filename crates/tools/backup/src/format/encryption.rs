//! Encryption to [age](https://age-encryption.org/v1) recipients. Each ciphertext is a complete age file.
//!
//! Errors never quote their input, which may be a secret key in the wrong place.
#![expect(deprecated, reason = "age prefers post-quantum keys, but `age-keygen` and stored backups have X25519 keys")]

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::sync::Arc;

use age::x25519;
use base64::prelude::{BASE64_STANDARD, Engine};
use bech32::{Bech32, Hrp};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::manifest::Manifest;
use crate::error::refuse;
use crate::{BackupJob, Damage, Error, Result};

const IDENTITY_PREFIX: &str = "AGE-SECRET-KEY-";
/// Starts the reason for any damage that only an identity reveals.
pub const UNDECRYPTABLE: &str = "it cannot be decrypted";

/// The public keys that a backup is encrypted to. Without any, it is plaintext.
#[derive(Debug, Clone, Default)]
pub struct Recipients(BTreeMap<String, x25519::Recipient>);

/// Secret keys, by their recipients.
#[derive(Clone, Default)]
pub struct Identities(Arc<BTreeMap<String, x25519::Identity>>);

/// An encrypted JSON document, in base64.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Encrypted(String);

pub fn undecryptable(why: impl std::fmt::Display) -> String {
    format!("{UNDECRYPTABLE}: {why}")
}

/// Parses at least one key, each on a line of its own. Skips empty lines and comments.
fn parse_keys<T>(text: &str, parse: impl Fn(&str) -> Result<T, &'static str>) -> Result<Vec<T>> {
    let lines = (1..).zip(text.lines().map(str::trim)).filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
    let keys = lines.map(|(number, line)| parse(line).map_err(|why| Error::Invalid(format!("line {number} {why}"))));
    let keys = keys.collect::<Result<Vec<_>>>()?;
    if keys.is_empty() { Err(Error::Invalid("it has no key".to_owned())) } else { Ok(keys) }
}

impl Recipients {
    /// Adds one recipient, or those of a recipients file.
    pub fn add(&mut self, text: &str) -> Result<()> {
        let keys: Vec<x25519::Recipient> = parse_keys(text, |line| match line.starts_with(IDENTITY_PREFIX) {
            true => Err("is a secret key; `age-keygen -y FILE` prints its recipient"),
            false => line.parse().or(Err("is not an X25519 recipient (age1...); `age-keygen` creates one")),
        })?;
        self.0.extend(keys.into_iter().map(|key| (key.to_string(), key)));
        Ok(())
    }

    /// The recipients as text, ascending.
    pub fn names(&self) -> Vec<String> {
        self.0.keys().cloned().collect()
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn and(mut self, others: &Self) -> Self {
        self.0.extend(others.0.clone());
        self
    }

    pub(crate) fn encrypt(&self, plain: &[u8]) -> Vec<u8> {
        let recipients = self.0.values().map(|key| key as &dyn age::Recipient);
        let encryptor = age::Encryptor::with_recipients(recipients).expect("there are recipients, all of one type");
        let written = encryptor.wrap_output(Vec::new()).and_then(|mut writer| {
            writer.write_all(plain)?;
            writer.finish()
        });
        written.expect("a vector grows")
    }
}

impl Identities {
    /// Adds the keys of a file that `age-keygen` wrote.
    pub fn add(&mut self, text: &str) -> Result<()> {
        let keys: Vec<x25519::Identity> = parse_keys(text, |line| match line {
            _ if line.starts_with("age1") => Err("is a public key; pass the file that `age-keygen` wrote"),
            "age-encryption.org/v1" | "-----BEGIN AGE ENCRYPTED FILE-----" => {
                Err("starts an encrypted file; pass the output of `age --decrypt`")
            }
            _ => line.parse().or(Err("is not an X25519 identity (AGE-SECRET-KEY-1...)")),
        })?;
        Arc::make_mut(&mut self.0).extend(keys.into_iter().map(|key| (key.to_public().to_string(), key)));
        Ok(())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The identity with these 32 bytes as its key.
    pub(super) fn from_bytes(key: &[u8]) -> Self {
        let text = bech32::encode_upper::<Bech32>(Hrp::parse_unchecked(IDENTITY_PREFIX), key).expect("a key is short");
        let mut identities = Self::default();
        identities.add(&text).expect("any 32 bytes are a key");
        identities
    }

    pub(crate) fn recipients(&self) -> Recipients {
        Recipients(self.0.iter().map(|(name, key)| (name.clone(), key.to_public())).collect())
    }

    /// Refuses a backup that none of these can decrypt. It comes from a catalog that was read with them.
    pub(crate) fn check(&self, job @ BackupJob { id, recipients, .. }: &BackupJob) -> Result<()> {
        if recipients.is_empty() || recipients.iter().any(|recipient| self.0.contains_key(recipient)) {
            let damage = || Damage::new(&Manifest::path(id), undecryptable("the bounds of its job stay hidden")).into();
            return if job.hides_bounds() { Err(damage()) } else { Ok(()) };
        }
        let given = match self.is_empty() {
            true => "no identity was given".to_owned(),
            false => format!("the identity given is for {}", Vec::from_iter(self.0.keys().cloned()).join(", ")),
        };
        refuse!(
            "backup {id} is encrypted to {}, but {given}; nothing was changed; pass the file with its secret key to \
             --identity",
            recipients.join(", ")
        )
    }

    pub(crate) fn decrypt(&self, encrypted: &[u8]) -> Result<Vec<u8>, String> {
        let identities = self.0.values().map(|key| key as &dyn age::Identity);
        let mut plain = Vec::new();
        age::Decryptor::new_buffered(encrypted)
            .and_then(|decryptor| decryptor.decrypt(identities))
            .map_err(io::Error::other)
            .and_then(|mut reader| reader.read_to_end(&mut plain))
            .map_err(|why| why.to_string())?;
        Ok(plain)
    }
}

impl Encrypted {
    pub fn new(document: &impl Serialize, recipients: &Recipients) -> Self {
        let json = serde_json::to_vec(document).expect("the documents have only string keys");
        Self(BASE64_STANDARD.encode(recipients.encrypt(&json)))
    }

    pub fn open<T: DeserializeOwned>(&self, identities: &Identities) -> Result<T, String> {
        let encrypted = BASE64_STANDARD.decode(&self.0).map_err(undecryptable)?;
        let json = identities.decrypt(&encrypted).map_err(undecryptable)?;
        serde_json::from_slice(&json)
            .map_err(|why| undecryptable(format!("a newer release may have written it: {why}")))
    }
}

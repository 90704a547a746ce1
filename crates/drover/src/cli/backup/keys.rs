//! The age keys on the command line. clap does not parse them, because its errors would repeat a misplaced secret.

use std::fs::File;
use std::io::Read;
use std::path::{Path, PathBuf};

use anyhow::Context;
use drover_backup::{Identities, Recipients};

use super::job::quoted;
use crate::cli::UsageError;

const MAX_FILE_BYTES: u64 = 1 << 20;

#[derive(Debug, clap::Args)]
pub struct RecipientArgs {
    /// Encrypt to this age public key; may be repeated
    #[arg(long, value_name = "AGE_KEY")]
    recipient: Vec<String>,
    /// Encrypt to the age public keys in this file, one per line
    #[arg(long, value_name = "PATH")]
    recipients_file: Vec<PathBuf>,
}

#[derive(Debug, clap::Args)]
pub struct IdentityArgs {
    /// Decrypt with the secret keys in this file from age-keygen; may be repeated
    #[arg(long, value_name = "PATH")]
    identity: Vec<PathBuf>,
}

impl RecipientArgs {
    pub fn load(&self) -> anyhow::Result<Recipients> {
        let mut recipients = Recipients::default();
        for text in &self.recipient {
            recipients.add(text).map_err(|why| UsageError(format!("--recipient: {why}")))?;
        }
        for path in &self.recipients_file {
            recipients.add(&read(path)?).with_context(|| format!("cannot use the recipients in {}", path.display()))?;
        }
        Ok(recipients)
    }
}

impl IdentityArgs {
    pub fn load(&self) -> anyhow::Result<Identities> {
        let mut identities = Identities::default();
        for path in &self.identity {
            identities.add(&read(path)?).with_context(|| format!("cannot use the identity in {}", path.display()))?;
        }
        Ok(identities)
    }

    /// Reads the files again. A pipe, such as `<(age -d FILE)`, can be read only once, so then `loaded` stays.
    pub fn reload(&self, loaded: &Identities) -> anyhow::Result<Identities> {
        let is_pipe = |path: &PathBuf| path.metadata().is_ok_and(|found| !found.is_file());
        if self.identity.iter().any(is_pipe) { Ok(loaded.clone()) } else { self.load() }
    }

    /// The same arguments for a shell, each after a space.
    pub fn flags(&self) -> String {
        self.identity.iter().map(|path| format!(" --identity {}", quoted(&path.to_string_lossy()))).collect()
    }
}

fn read(path: &Path) -> anyhow::Result<String> {
    if path.to_string_lossy().contains("AGE-SECRET-KEY-") {
        return Err(UsageError("pass the path of a key file, not the secret key itself".to_owned()).into());
    }
    let mut bytes = Vec::new();
    let read = File::open(path).and_then(|file| file.take(MAX_FILE_BYTES).read_to_end(&mut bytes));
    read.with_context(|| format!("cannot read the key file {}", path.display()))?;
    anyhow::ensure!((bytes.len() as u64) < MAX_FILE_BYTES, "{} is too large for a key file", path.display());
    Ok(String::from_utf8_lossy(&bytes).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_regular_files_are_read_again() {
        let reload = |path: &str| IdentityArgs { identity: vec![path.into()] }.reload(&Identities::default());
        // Like a pipe that was read, it is empty.
        assert!(reload("/dev/null").is_ok());
        assert!(reload(concat!(env!("CARGO_MANIFEST_DIR"), "/Cargo.toml")).is_err());
    }
}

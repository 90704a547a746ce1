//! The bearer token, which follows its file.
//!
//! A replacement must belong to the same user. Idempotency keys and transaction ids are per user, so a retry as another
//! user could apply a write twice. A token ends with its user, so the rule also rejects a partly written file.

use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arc_swap::ArcSwap;
use parking_lot::Mutex;
use tonic::metadata::AsciiMetadataValue;

const MAX_FILE_BYTES: u64 = 4_096;
const POLL_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Debug)]
pub(crate) struct Bearer {
    header: ArcSwap<AsciiMetadataValue>,
    renewals: AtomicU64,
    file: Option<PathBuf>,
    /// Whether the file was unusable when it was last read. Locked throughout a reload.
    is_failing: Mutex<bool>,
}

impl Bearer {
    /// Polls a regular file until the result is dropped. A pipe is read once.
    pub(crate) fn from_file(path: &Path) -> io::Result<Arc<Self>> {
        let file = path.is_file().then(|| std::path::absolute(path)).transpose()?;
        let bearer = Self::new(&read_token_file(path)?, file)?;
        tokio::spawn(poll(Arc::downgrade(&bearer)));
        Ok(bearer)
    }

    pub(crate) fn new(token: &str, file: Option<PathBuf>) -> io::Result<Arc<Self>> {
        let header = ArcSwap::from_pointee(header(token)?);
        Ok(Arc::new(Self { header, renewals: AtomicU64::new(0), file, is_failing: Mutex::new(false) }))
    }

    /// The `authorization` metadata.
    pub(crate) fn header(&self) -> AsciiMetadataValue {
        AsciiMetadataValue::clone(&self.header.load())
    }

    /// How often the token has changed.
    pub(crate) fn renewals(&self) -> u64 {
        self.renewals.load(Ordering::Acquire)
    }

    /// Reads the file again. Blocks.
    pub(crate) fn reload(&self) {
        let Some(path) = &self.file else { return };
        let mut is_failing = self.is_failing.lock();
        let result = read_token_file(path).and_then(|token| self.replace(header(&token)?));
        if let (Err(problem), false) = (&result, *is_failing) {
            tracing::warn!(%problem, "cannot reload the token file; the last usable token stays in use");
        }
        *is_failing = result.is_err();
    }

    fn replace(&self, new: AsciiMetadataValue) -> io::Result<()> {
        let old = self.header();
        if user(&new) != user(&old) {
            return Err(io::Error::other("it holds no token of the same user"));
        }
        if new != old {
            self.header.store(Arc::new(new));
            self.renewals.fetch_add(1, Ordering::Release);
        }
        Ok(())
    }
}

/// Reads a token as [`ClientBuilder::token_file`](crate::ClientBuilder::token_file) does.
///
/// # Errors
/// If the file is unreadable or too long. Errors omit the path, which may be a token that was passed by mistake.
pub fn read_token_file(path: &Path) -> io::Result<String> {
    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_FILE_BYTES + 1).read_to_end(&mut bytes)?;
    if bytes.len() as u64 > MAX_FILE_BYTES {
        return Err(io::Error::other("it is too long for a token"));
    }
    // A token is ASCII, so this removes a byte-order mark and decodes UTF-16.
    Ok(bytes.into_iter().filter(|byte| (1..128).contains(byte)).map(char::from).collect())
}

fn header(token: &str) -> io::Result<AsciiMetadataValue> {
    let token = token.trim();
    if token.is_empty() || !token.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(io::Error::other("the token must be one word of printable ASCII"));
    }
    let mut value: AsciiMetadataValue = format!("Bearer {token}").parse().map_err(io::Error::other)?;
    value.set_sensitive(true);
    Ok(value)
}

fn user(header: &AsciiMetadataValue) -> Option<&str> {
    header.to_str().ok()?.splitn(4, '_').nth(3)
}

async fn poll(bearer: Weak<Bearer>) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let Some(bearer) = bearer.upgrade() else { return };
        // This fails only when the runtime shuts down.
        let _ = tokio::task::spawn_blocking(move || bearer.reload()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_whole_token_of_the_same_user_replaces_the_token() {
        let bearer = Bearer::new("drv_1_secret_a_b", None).unwrap();
        for token in ["drv_2_sec", "drv_2_secret_a", "drv_2_secret_zoe"] {
            bearer.replace(header(token).unwrap()).unwrap_err();
        }
        for (token, renewals) in [("drv_1_secret_a_b\n", 0), ("drv_2_secret_a_b", 1)] {
            bearer.replace(header(token).unwrap()).unwrap();
            assert_eq!((bearer.renewals(), bearer.header()), (renewals, header(token).unwrap()));
        }
    }
}

//! The secret that all nodes of a cluster share, from which they derive those of access keys.

use std::path::Path;

use ring::hmac;

use crate::FileError;
use crate::pem::Pem;

/// The contents of `cluster.key`: 64 hexadecimal digits. It can be neither printed nor read back.
pub struct ClusterKey {
    key: hmac::Key,
    id: u128,
}

impl ClusterKey {
    /// The name of the file, which is beside `node.key`.
    pub const FILE: &str = "cluster.key";

    /// `None` if there is no such file.
    pub(crate) fn read(path: &Path) -> Option<Result<Pem, FileError>> {
        (!matches!(path.try_exists(), Ok(false))).then(|| Pem::read(path))
    }

    pub(crate) fn parse(file: &Pem) -> Result<Self, FileError> {
        let text = file.text.trim().to_ascii_lowercase();
        if text.len() != 64 || !text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
            return Err(file.error("must have exactly 64 hexadecimal digits"));
        }
        let key = hmac::Key::new(hmac::HMAC_SHA256, text.as_bytes());
        let id = *hmac::sign(&key, b"id").as_ref().first_chunk().expect("a SHA-256 has 32 bytes");
        Ok(Self { key, id: u128::from_be_bytes(id) })
    }

    /// A fingerprint, which is no secret.
    pub fn id(&self) -> u128 {
        self.id
    }

    /// The secret of an access key. Like those of AWS, it has 40 characters.
    pub fn secret(&self, access_key_id: &str) -> String {
        let tag = hmac::sign(&self.key, access_key_id.as_bytes());
        hex::encode(&tag.as_ref()[..20])
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_and_secrets_never_change_and_a_partial_file_is_refused() {
        let parse = |text: &str| ClusterKey::parse(&Pem::new(Path::new("k"), text.as_bytes()));
        for text in ["ab".repeat(32), "AB".repeat(32) + "\r\n"] {
            let key = parse(&text).unwrap();
            assert_eq!(key.id(), 0xac4d5ca75d8afb21ab421121d040b9e3);
            assert_eq!(key.secret("DRVK0000000000000001"), "e185ed3a82b683e9a978dbf0ca1dfc3f655adcc6");
            assert!(parse(&text[..63]).is_err());
        }
    }
}

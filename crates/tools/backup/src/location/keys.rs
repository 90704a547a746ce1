//! S3 keys in a file with the format of `~/.aws/credentials`. Each request reads it, so the keys can be renewed.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::{fmt, io};

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::AwsCredential;
use parking_lot::Mutex;

use super::KEY_FILE;
use crate::{Error, Result};

pub struct KeyFile {
    path: String,
    profile: String,
    last: Mutex<Arc<AwsCredential>>,
}

impl KeyFile {
    pub fn open(path: &str, profile: &str) -> Result<Self> {
        let keys = std::fs::read_to_string(path).and_then(|text| parse(&text, profile));
        let keys = keys.map_err(|why| Error::Invalid(format!("cannot use the file in {KEY_FILE}: {why}")))?;
        Ok(Self { path: path.to_owned(), profile: profile.to_owned(), last: Mutex::new(Arc::new(keys)) })
    }
}

#[async_trait]
impl CredentialProvider for KeyFile {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        // The file may be missing or empty while it is replaced. The server says so if the last keys have expired.
        if let Ok(keys) = tokio::fs::read_to_string(&self.path).await.and_then(|text| parse(&text, &self.profile)) {
            *self.last.lock() = Arc::new(keys);
        }
        Ok(Arc::clone(&self.last.lock()))
    }
}

impl fmt::Debug for KeyFile {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyFile").field("path", &self.path).finish_non_exhaustive()
    }
}

/// Returns the keys of one profile. Errors never repeat the text.
pub fn parse(text: &str, profile: &str) -> io::Result<AwsCredential> {
    let (text, _) = encoding_rs::UTF_8.decode_with_bom_removal(text.as_bytes());
    let mut section = None;
    let mut values = BTreeMap::new();
    for line in text.lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix('[') {
            section = rest.split_once(']').map(|(name, _)| name.trim());
        } else if let Some((name, value)) = line.split_once('=').filter(|_| section == Some(profile)) {
            values.insert(name.trim().to_ascii_lowercase(), value.trim());
        }
    }
    let get = |name: &str| values.get(name).filter(|value| !value.is_empty()).map(|value| (*value).to_owned());
    let need = |name: &str| get(name).ok_or_else(|| io::Error::other(format!("it has no {name} under [{profile}]")));
    let key_id = need("aws_access_key_id")?;
    let token = get("aws_session_token");
    if !token.iter().chain([&key_id]).flat_map(|header| header.bytes()).all(|byte| byte.is_ascii_graphic()) {
        return Err(io::Error::other("the key id and the session token must be printable ASCII without spaces"));
    }
    Ok(AwsCredential { key_id, secret_key: need("aws_secret_access_key")?, token })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chosen_profile_counts_and_errors_repeat_no_key() {
        let text = "[a]\r\nAWS_ACCESS_KEY_ID = id\r\n# aws_access_key_id = old\naws_secret_access_key=key\n\
                    aws_session_token = t==\n[b]\naws_access_key_id = MARKER\n[c]\naws_access_key_id = MARKER é";
        let keys = parse(text, "a").unwrap();
        assert_eq!((&*keys.key_id, &*keys.secret_key, keys.token.as_deref()), ("id", "key", Some("t==")));
        for (profile, expected) in [("b", "no aws_secret_access_key"), ("c", "ASCII"), ("d", "under [d]")] {
            let why = parse(text, profile).unwrap_err().to_string();
            assert!(why.contains(expected) && !why.contains("MARKER"), "{why}");
        }
    }
}

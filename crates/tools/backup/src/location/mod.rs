//! Where a repository is. Parsing is pure, and refuses missing keys before any client exists.

pub mod keys;
pub mod modes;
mod s3;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use drover_journal::Store;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use reqwest::Url;

use crate::{Error, Result};

const KEYS: [&str; 2] = ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"];
const ENDPOINTS: [&str; 3] = ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL", "AWS_ENDPOINT"];
const KEY_FILE: &str = "AWS_SHARED_CREDENTIALS_FILE";
/// These replace the system's CA certificates.
const SYSTEM_ROOTS: [&str; 2] = ["SSL_CERT_FILE", "SSL_CERT_DIR"];

/// A directory, or a prefix in an S3 bucket with the settings to reach it. Has no `Debug`, because it holds secrets.
#[derive(derive_more::Display)]
pub struct Location(Kind);

#[derive(derive_more::Display)]
enum Kind {
    #[display("{}", _0.display())]
    Directory(PathBuf),
    #[display("s3://{bucket}/{prefix}")]
    S3 { bucket: String, prefix: Path, variables: BTreeMap<String, String> },
}

impl Location {
    /// Parses a path or `s3://BUCKET/PREFIX`. Errors never repeat their input, which may contain a secret.
    ///
    /// Without keys in `environment`, an S3 client asks the instance metadata service for some. That needs
    /// `instance_credentials`.
    pub fn parse(
        text: &str,
        environment: impl IntoIterator<Item = (String, String)>,
        instance_credentials: bool,
    ) -> Result<Self> {
        let invalid = |why: &str| Err(Error::Invalid(why.to_owned()));
        let Some(rest) = text.strip_prefix("s3://") else {
            return match text.is_empty() || text.contains("://") || text.to_ascii_lowercase().starts_with("s3:") {
                true => invalid("a repository is a directory or s3://BUCKET/PREFIX"),
                false => Ok(Self(Kind::Directory(text.into()))),
            };
        };
        if rest.contains(['@', '?', '#']) {
            return invalid("an s3:// address takes no user info or query; use the AWS_* variables instead");
        }
        let (bucket, prefix) = rest.split_once('/').unwrap_or((rest, ""));
        if !is_name(bucket) {
            return invalid("the bucket name is missing or invalid; name a server in AWS_ENDPOINT_URL, not in s3://");
        }
        let Ok(prefix) = Path::parse(prefix) else {
            return invalid("the prefix has a control character, or a segment that is empty, `.` or `..`");
        };
        let is_used = |name: &str| name.starts_with("AWS_") || SYSTEM_ROOTS.contains(&name);
        let mut variables: BTreeMap<_, _> =
            environment.into_iter().filter(|(name, value)| is_used(name) && !value.is_empty()).collect();
        variables.iter().try_for_each(|(name, value)| check_variable(name, value))?;
        match KEYS.map(|name| variables.contains_key(name)) {
            [true, true] => drop(variables.remove(KEY_FILE)),
            [false, false] if instance_credentials => drop(variables.remove(KEY_FILE)),
            [false, false] if variables.contains_key(KEY_FILE) => {}
            _ => {
                return invalid(
                    "S3 needs credentials: set both AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; or set neither, and \
                     name a file in AWS_SHARED_CREDENTIALS_FILE or pass --instance-credentials to use this machine's role",
                );
            }
        }
        Ok(Self(Kind::S3 { bucket: bucket.to_owned(), prefix, variables }))
    }

    pub(crate) fn directory(&self) -> Option<PathBuf> {
        if let Kind::Directory(path) = &self.0 { Some(path.clone()) } else { None }
    }

    /// Whether this is a directory whose files any user of the machine can reach.
    pub fn is_exposed(&self) -> bool {
        self.directory().is_some_and(|path| modes::is_exposed(&path))
    }

    /// Opens the store. With `create`, makes a missing directory.
    pub(crate) fn store(&self, create: bool) -> Result<Store> {
        let failed = |error: &(dyn std::error::Error + 'static)| Error::store(&format!("open {self}"), error);
        match &self.0 {
            Kind::Directory(path) if create && !path.exists() => {
                let store = Store::create_directory(path).map_err(|error| failed(&error))?;
                modes::close(path);
                Ok(store)
            }
            Kind::Directory(path) if matches!(path.try_exists(), Ok(false)) => {
                Err(Error::Store(format!("{self} does not exist; check the path, or take a full backup to create it")))
            }
            Kind::Directory(path) => Store::directory(path).map_err(|error| failed(&error)),
            Kind::S3 { bucket, prefix, variables } => {
                let bucket = s3::client(bucket, variables)?;
                Ok(Store::new(Arc::new(PrefixStore::new(bucket, prefix.clone()))))
            }
        }
    }
}

fn is_name(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || "-._".contains(c))
}

/// Refuses values that cannot be part of a request, or that would put a secret into error messages.
fn check_variable(name: &str, value: &str) -> Result<()> {
    let is_word = value.bytes().all(|byte| byte.is_ascii_graphic());
    let is_url = || {
        let has_scheme = value.starts_with("http://") || value.starts_with("https://");
        // The URL parser is built without international names, and asserts on some that are percent-encoded.
        let host = value.split(['/', '\\']).filter(|part| !part.is_empty()).nth(1).unwrap_or_default();
        is_word && has_scheme && !host.contains('%') && !value.contains(['@', '?', '#']) && Url::parse(value).is_ok()
    };
    let why = match name {
        "AWS_ACCESS_KEY_ID" | "AWS_SESSION_TOKEN" if !is_word => "printable ASCII without spaces or line breaks",
        "AWS_REGION" | "AWS_DEFAULT_REGION" if !is_name(value) => "a region, such as us-east-1",
        _ if ENDPOINTS.contains(&name) && !is_url() => "an http:// or https:// address without user info or query",
        _ => return Ok(()),
    };
    Err(Error::Invalid(format!("{name} must be {why}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Only parses: no client is built.
    fn parse(text: &str, changes: &[(&str, &str)]) -> Result<String> {
        let defaults = [(KEYS[0], "MARKER"), (KEYS[1], "MARKER"), (ENDPOINTS[1], "http://127.0.0.1:1")];
        let variables: BTreeMap<_, _> =
            defaults.iter().chain(changes).map(|(name, value)| (name.to_string(), value.to_string())).collect();
        Location::parse(text, variables, false).map(|location| location.to_string())
    }

    #[test]
    fn a_location_is_a_path_or_a_bucket_with_a_prefix() {
        for (text, shown) in [("a/b c", "a/b c"), ("s3://b", "s3://b/"), ("s3://b/p/q/", "s3://b/p/q")] {
            assert_eq!(parse(text, &[]).unwrap(), shown);
        }
    }

    #[test]
    fn bad_locations_and_missing_keys_are_refused_without_repeating_secrets() {
        let table: &[(&str, &[_], &str)] = &[
            ("", &[], "a directory or"),
            ("gs://MARKER@b", &[], "a directory or"),
            ("s3:/b", &[], "a directory or"),
            ("s3://", &[], "bucket name"),
            ("s3://host:9000/b", &[], "bucket name"),
            ("s3://b/../p", &[], "segment"),
            ("s3://id:MARKER/x@b", &[], "user info"),
            ("s3://b?key=MARKER", &[], "query"),
            ("s3://b", &[(KEYS[0], ""), (KEYS[1], "")], "needs credentials"),
            ("s3://b", &[(KEYS[1], "")], "needs credentials"),
            ("s3://b", &[(KEYS[0], "MARKER\n")], KEYS[0]),
            ("s3://b", &[("AWS_REGION", "a b")], "AWS_REGION"),
            ("s3://b", &[(ENDPOINTS[1], "127.0.0.1:1")], ENDPOINTS[1]),
            ("s3://b", &[(ENDPOINTS[1], "http://%41MARKER")], ENDPOINTS[1]),
            ("s3://b", &[(ENDPOINTS[1], "http://a:MARKER@127.0.0.1:1")], ENDPOINTS[1]),
        ];
        for (text, changes, expected) in table {
            let Err(Error::Invalid(why)) = parse(text, changes) else { panic!("{text} {changes:?} is accepted") };
            assert!(why.contains(expected) && !why.contains("MARKER"), "{text}: {why}");
        }
    }
}

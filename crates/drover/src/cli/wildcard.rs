//! Warns of a `*` that was probably meant as a wildcard. It is an ordinary byte, so the command still runs.
//!
//! The checks take an argument before its escapes are decoded, so `\x2a` causes no warning.

use super::notice;

pub fn check_prefix(prefix: &str) {
    if let Some((before, _)) = prefix.split_once('*') {
        notice(&format!(
            "warning: * is not a wildcard, so '{prefix}' covers only keys with a literal *; the prefix '{before}' \
             covers all keys that start with it"
        ));
    }
}

pub fn check_key(key: &str) {
    if key.ends_with('*') {
        notice(&format!("warning: * is not a wildcard, so '{key}' is one key; for many, omit the * and use --prefix"));
    }
}

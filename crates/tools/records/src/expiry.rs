//! Recognizes the expiry times of other programs. Their unit and their start are unknown, so such a row is refused.

/// Whether a field or a column with this name holds an expiry, as `expires_at`, `Expiration` and `ttlSeconds` do.
pub fn is_name(name: &str) -> bool {
    let letters = || name.bytes().filter(u8::is_ascii_alphabetic).map(|letter| letter.to_ascii_lowercase());
    let starts_with = |word: &str| letters().take(word.len()).eq(word.bytes());
    let ends_with = |word: &str| letters().rev().take(word.len()).eq(word.bytes().rev());
    ["expir", "ttl", "timetolive", "validuntil"].into_iter().any(starts_with)
        || ["ttl", "expireat", "expiresat"].into_iter().any(ends_with)
}

/// Whether the text of such a field or cell sets an expiry. Programs write 0, -1 or a null for a permanent key.
pub fn is_set(text: &[u8]) -> bool {
    let text = text.trim_ascii();
    let text = text.strip_prefix(b"\"").and_then(|text| text.strip_suffix(b"\"")).unwrap_or(text);
    let unset = ["", "0", "-1", "null", r"\N", "none", "never", "false", "true"];
    !unset.iter().any(|word| text.eq_ignore_ascii_case(word.as_bytes()))
}

/// Why the file is refused. `place` is "field" or "column".
pub fn refusal(place: &str, name: &str) -> String {
    let name: String = name.chars().take(64).collect();
    format!(
        "the {place} {name:?} looks like an expiry, but the key would be permanent; only the field expire_at of JSON \
         is read, as in \"expire_at\":\"1795178560529.0\" (Unix milliseconds, a dot and a counter); convert it, or pass \
         --drop-expiry to ignore it"
    )
}

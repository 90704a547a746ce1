//! Escapes the characters that could command a terminal, forge a log line or reorder the text around them.

use std::borrow::Cow;

use crate::escape;

/// Whether `c` is a C0, C1 or bidirectional control, DEL, or a line or paragraph separator.
pub fn is_control(c: char) -> bool {
    c.is_control()
        || matches!(c, '\u{61c}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

/// Writes the bytes of each control character as `\xNN`, except for the characters in `keep`.
pub fn escape_controls<'a>(text: &'a str, keep: &[char]) -> Cow<'a, str> {
    replace(text, |c| is_control(c) && !keep.contains(&c), |c| escape(c.encode_utf8(&mut [0; 4]).as_bytes()))
}

/// Writes the control characters that JSON allows in strings as `\uNNNN`. The result parses to the same value.
pub fn escape_json_controls(json: &str) -> Cow<'_, str> {
    replace(json, |c| c > ' ' && is_control(c), |c| format!("\\u{:04x}", u32::from(c)))
}

fn replace(text: &str, matches: impl Fn(char) -> bool, with: impl Fn(char) -> String) -> Cow<'_, str> {
    if !text.contains(&matches) {
        return text.into();
    }
    let mut out = String::with_capacity(text.len());
    text.chars().for_each(|c| if matches(c) { out.push_str(&with(c)) } else { out.push(c) });
    out.into()
}

//! A script's text: its name, its `#!` line and its compilation.

use mlua::chunk::Compiler;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

/// The compiler cannot be interrupted, and allocates outside the heap. This bounds both.
const MAX_BYTES: usize = 256 << 10;

/// The name of a script, and the result of `redis.sha1hex`.
pub fn sha1_hex(bytes: &[u8]) -> String {
    digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
}

/// What a script's `#!` line says about writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum Writes {
    /// There is no such line.
    Undeclared,
    /// It lacks the flag `no-writes`.
    Allowed,
    /// It has that flag.
    Forbidden,
}

impl Writes {
    /// Reads the `#!` line.
    ///
    /// # Errors
    /// A message without an error code, if the line is invalid or the script is too long.
    pub fn of(source: &[u8]) -> Result<Self, String> {
        split_shebang(source).map(|(writes, _)| writes)
    }
}

fn split_shebang(source: &[u8]) -> Result<(Writes, &[u8]), String> {
    if source.len() > MAX_BYTES {
        return Err(format!(
            "the script is longer than {} KiB and did not run; pass its data in ARGV",
            MAX_BYTES >> 10
        ));
    }
    if !source.starts_with(b"#!") {
        return Ok((Writes::Undeclared, source));
    }
    let (line, body) = source.split_at(source.iter().position(|byte| *byte == b'\n').ok_or("Invalid script shebang")?);
    let (line, mut writes) = (String::from_utf8_lossy(line), Writes::Allowed);
    let mut words = line.split_ascii_whitespace();
    if let Some(engine) = words.next().filter(|engine| *engine != "#!lua") {
        return Err(format!("Unexpected engine in script shebang: {engine}"));
    }
    for option in words {
        let flags = option.strip_prefix("flags=").ok_or_else(|| format!("Unknown lua shebang option: {option}"))?;
        for flag in flags.split_terminator(',') {
            match flag {
                "no-writes" => writes = Writes::Forbidden,
                "allow-oom" | "allow-stale" | "no-cluster" | "allow-cross-slot-keys" => {}
                _ => return Err(format!("Unexpected flag in script shebang: {flag}")),
            }
        }
    }
    Ok((writes, body))
}

/// Returns bytecode, or a message without an error code.
pub(crate) fn compile(source: &[u8]) -> Result<Vec<u8>, String> {
    // The optimizer would bypass the prelude's functions, and can fold a short text into gigabytes of constants. A
    // comment before the first statement could turn it on.
    let text = [b"do end ", &remove_new_escapes(split_shebang(source)?.1)[..]].concat();
    Compiler::new().set_optimization_level(0).compile(text).map_err(|error| match error {
        mlua::Error::SyntaxError { message, .. } => {
            format!("Error compiling script (new function): user_script:{message}")
        }
        other => other.to_string(),
    })
}

/// In a quoted string, Lua 5.1 reads `\x`, `\u` and `\z` as plain letters. For Luau they start escape sequences.
fn remove_new_escapes(mut rest: &[u8]) -> Vec<u8> {
    let (mut text, mut quote) = (Vec::with_capacity(rest.len()), None);
    loop {
        let (skip, end) = match (quote, rest) {
            (_, []) => return text,
            (Some(_), [b'\\', b'x' | b'u' | b'z', ..]) => (1, 2),
            (Some(_), [b'\\', _, ..]) => (0, 2),
            (_, [mark @ (b'"' | b'\''), ..]) if quote.is_none_or(|open| open == *mark) => {
                quote = quote.xor(Some(*mark));
                (0, 1)
            }
            (None, [b'-', b'-', comment @ ..]) => {
                let line = || comment.iter().take_while(|byte| !b"\r\n".contains(byte)).count();
                (0, 2 + long_bracket_len(comment).unwrap_or_else(line))
            }
            (None, _) => (0, long_bracket_len(rest).unwrap_or(1)),
            (Some(_), _) => (0, 1),
        };
        text.extend_from_slice(&rest[skip..end]);
        rest = &rest[end..];
    }
}

/// The length of a leading `[==[ … ]==]`.
fn long_bracket_len(text: &[u8]) -> Option<usize> {
    let level_at = |at: usize, bracket: u8| {
        let level = text[at..].strip_prefix(&[bracket])?.iter().position(|byte| *byte != b'=')?;
        (text[at + 1 + level] == bracket).then_some(level)
    };
    let level = level_at(0, b'[')?;
    Some((0..text.len()).find(|at| level_at(*at, b']') == Some(level)).map_or(text.len(), |at| at + level + 2))
}

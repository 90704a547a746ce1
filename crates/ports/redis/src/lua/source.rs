//! A script's text: its name, its `#!` line and its compilation.

use mlua::chunk::Compiler;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};

use crate::lua::dialect;

/// The longest script. It bounds the compiler's time and memory, which the sandbox's limits do not cover.
const MAX_BYTES: usize = 256 << 10;

/// The name of a script, and the result of `redis.sha1hex`.
pub fn sha1_hex(bytes: &[u8]) -> String {
    hex::encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes))
}

/// What a script's `#!` line says about writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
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
    let line = String::from_utf8_lossy(line);
    let mut writes = Writes::Allowed;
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
    // Keep the optimizer off: it would bypass the prelude's functions, and can fold a short text into gigabytes of
    // constants. The leading `do end` stops a script from turning it on with a comment before its first statement.
    let text = [b"do end ", &dialect::to_luau(split_shebang(source)?.1)[..]].concat();
    Compiler::new().set_optimization_level(0).compile(text).map_err(|error| match error {
        mlua::Error::SyntaxError { message, .. } => {
            format!("Error compiling script (new function): user_script:{message}")
        }
        other => other.to_string(),
    })
}

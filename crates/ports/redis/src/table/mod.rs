//! The command table, which drives dispatch, authorization and `COMMAND`.
//!
//! `commands` has one [`Spec`] for each command, `keys` finds a command's keys and the grants that they need, `describe`
//! is `COMMAND`, and `unknown` words the error for all other names.

mod commands;
mod describe;
mod keys;
mod unknown;

use std::sync::LazyLock;

use bytes::Bytes;
use futures::future::BoxFuture;
use keys::{Access, Keys};
use rustc_hash::FxHashMap;
pub(crate) use unknown::unsupported_feature;

use crate::rows::meta_key;
use crate::{Args, Client, Db, Error, Reply, Result};

/// No name in the table is longer.
const NAME_BYTES: usize = 24;

/// What the server knows of a command before it runs.
pub(crate) struct Spec {
    /// In lower case.
    pub name: &'static str,
    /// The number of words, including the name. A negative number is a minimum.
    arity: i8,
    keys: &'static [Keys],
    flags: &'static [Flag],
    pub function: Function,
}

#[derive(Clone, Copy)]
pub(crate) enum Function {
    /// A function of a transaction.
    Data(for<'a> fn(&'a mut Db<'_>, Args<'a>) -> BoxFuture<'a, Result<Reply>>),
    /// Reads or changes the state of the connection or the node.
    Connection(for<'a> fn(&'a mut Client, Args<'a>) -> BoxFuture<'a, Result<Reply>>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Flag {
    /// Needs no credentials.
    NoAuth,
    /// Is allowed on a RESP2 connection that has subscriptions.
    Subscriber,
    /// Runs at once after `MULTI`, instead of being queued.
    Immediate,
    /// Is refused after `MULTI`, because it can neither join the transaction nor wait until after it.
    NoMulti,
    /// Is refused in scripts, as most connection commands are.
    NoScript,
    /// Uses neither rows nor the time, and so needs no snapshot.
    Local,
    /// May wait for its keys to change.
    Blocking,
    /// Hands elements of a list to the client, so `redis.redeliver` applies to it.
    Redelivers,
    /// Runs a script.
    Script,
    /// May write, although it names no key that it always writes.
    Writes,
    /// Reads a range of keys. It shares no transaction with pipelined commands, because any write in that range would
    /// make their commit conflict.
    Scans,
}

impl Spec {
    pub fn has(&self, flag: Flag) -> bool {
        self.flags.contains(&flag)
    }

    /// Whether the command may have this many words, including its name.
    pub fn accepts(&self, words: usize) -> bool {
        let arity = usize::from(self.arity.unsigned_abs());
        words == arity || self.arity < 0 && words > arity
    }

    pub fn is_write(&self) -> bool {
        self.has(Flag::Writes) || self.keys.iter().any(|keys| keys.access.writes())
    }

    pub fn is_allowed_in_scripts(&self) -> bool {
        matches!(self.function, Function::Data(_)) && !self.has(Flag::NoScript) && !self.has(Flag::Script)
            || matches!(self.name, "select" | "info")
    }

    /// The keys that `command` names, each with the grants that it needs.
    pub fn keys<'a>(&self, command: &'a [Bytes]) -> impl Iterator<Item = (&'a Bytes, Access)> + use<'a> {
        self.keys.iter().flat_map(|keys| keys.find(command))
    }

    /// The metadata rows that `command` only reads, and those that it may write.
    pub fn rows(&self, command: &[Bytes]) -> (Vec<Bytes>, Vec<Bytes>) {
        let mut reads = Vec::new();
        let mut writes = Vec::new();
        for (name, access) in self.keys(command) {
            if access.writes() { writes.push(meta_key(name)) } else { reads.push(meta_key(name)) }
        }
        (reads, writes)
    }
}

pub(crate) fn all() -> &'static [Spec] {
    commands::COMMANDS
}

/// Looks up a name in any case.
pub(crate) fn find(name: &[u8]) -> Option<&'static Spec> {
    static BY_NAME: LazyLock<FxHashMap<&[u8], &Spec>> =
        LazyLock::new(|| all().iter().map(|spec| (spec.name.as_bytes(), spec)).collect());
    let mut buffer = [0; NAME_BYTES];
    let lower = buffer.get_mut(..name.len())?;
    lower.copy_from_slice(name);
    lower.make_ascii_lowercase();
    BY_NAME.get(&*lower).copied()
}

/// Looks up a command and checks its arity.
pub(crate) fn resolve(command: &[Bytes]) -> Result<&'static Spec> {
    let (name, args) = command.split_first().ok_or(Error::SYNTAX)?;
    let spec = find(name).ok_or_else(|| unknown::error(name, args))?;
    if spec.accepts(command.len()) { Ok(spec) } else { Err(Error::arity(spec.name)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_command_is_listed_once_and_found_in_any_case() {
        for spec in all() {
            let found = find(spec.name.to_uppercase().as_bytes());
            assert!(found.is_some_and(|found| std::ptr::eq(found, spec)), "{}", spec.name);
        }
        assert!(find(b"").is_none() && find(&[b'x'; NAME_BYTES + 1]).is_none());
    }
}

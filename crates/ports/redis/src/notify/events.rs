//! Which events a command causes, in Redis's order.
//!
//! Most follow from the command's name. A command [notes](Db::note) those that depend on the data. `new` and `del` follow
//! from whether a key existed before and after.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use drover_kit::adapter::Txn;

use super::Flags;
use crate::{Db, Result, pubsub};

pub(crate) struct Event {
    /// The flag that selects it.
    class: char,
    name: &'static str,
    key: Bytes,
}

/// Whether a key existed on each side of a command.
pub(super) struct Existence {
    pub before: bool,
    pub after: bool,
}

impl Event {
    pub(super) fn new(class: char, name: &'static str, key: &Bytes) -> Self {
        Self { class, name, key: key.clone() }
    }

    /// Writes the event if `flags` select it, and returns the size of its row.
    pub(super) fn publish(&self, txn: &mut Txn, flags: Flags) -> Result<usize> {
        let channels = [flags.has('K'), flags.has('E')];
        if flags.has(self.class) { pubsub::write_event(txn, self.name, &self.key, channels) } else { Ok(0) }
    }
}

impl Db<'_> {
    /// Records an event on a key that the running command may write. Does nothing while notifications are off.
    pub fn note(&mut self, class: char, name: &'static str, key: &[u8]) {
        self.note_if(true, class, name, key);
    }

    pub fn note_if(&mut self, has_happened: bool, class: char, name: &'static str, key: &[u8]) {
        if let Some(events) = self.events.as_mut().filter(|_| has_happened) {
            events.push(Event { class, name, key: Bytes::copy_from_slice(key) });
        }
    }
}

/// The events of a command that has written rows or noted events. `names` are the keys that it may write, in order.
pub(super) fn of(
    verb: &'static str,
    command: &[Bytes],
    names: &[Bytes],
    keys: &BTreeMap<Bytes, Existence>,
    noted: Vec<Event>,
) -> Vec<Event> {
    let new = |key: &Bytes| Event::new('n', "new", key);
    let generic = |name, key: &Bytes| Event::new('g', name, key);
    // Redis deletes the target of these commands first, so it is always new.
    match (verb, names) {
        ("rename" | "renamenx", [a, b]) => return vec![new(b), generic("rename_from", a), generic("rename_to", b)],
        ("copy", [target]) => return vec![new(target), generic("copy_to", target)],
        _ => {}
    }
    let own = |key: &Bytes| implied(verb, command, keys[key].after).map(|(class, name)| Event::new(class, name, key));
    let mut all = Vec::new();
    let mut seen = BTreeSet::new();
    // `SET` removes a key only with an expiry in the past.
    let (class, name) = if verb == "set" { ('x', "expired") } else { ('g', "del") };
    let deletion = |key: &Bytes| (keys[key].before && !keys[key].after).then(|| Event::new(class, name, key));
    for event in names.iter().filter_map(own).chain(noted) {
        let key = event.key.clone();
        let is_new = seen.insert(key.clone()) && !keys[&key].before;
        all.extend(is_new.then(|| new(&key)).into_iter().chain([event]).chain(deletion(&key)));
    }
    all.extend(names.iter().filter(|key| seen.insert(Bytes::clone(key))).filter_map(deletion));
    all
}

/// The class and name of the event that a command causes on each of its keys whenever it writes.
fn implied(verb: &'static str, command: &[Bytes], remains: bool) -> Option<(char, &'static str)> {
    Some(match verb {
        "hdel" | "hincrby" | "hincrbyfloat" => ('h', verb),
        "lrem" | "lset" | "linsert" => ('l', verb),
        "sadd" | "srem" | "spop" => ('s', verb),
        "zrem" | "zremrangebyrank" | "zremrangebyscore" | "zremrangebylex" => ('z', verb),
        // An empty result, or an expiry in the past, only deletes the key.
        _ if !remains => return None,
        "expire" | "pexpire" | "expireat" | "pexpireat" => ('g', "expire"),
        "persist" => ('g', verb),
        "set" | "setnx" | "setex" | "psetex" | "getset" | "mset" | "msetnx" | "bitop" => ('$', "set"),
        "incr" | "decr" | "incrby" | "decrby" => ('$', "incrby"),
        "incrbyfloat" | "append" | "setrange" => ('$', verb),
        "setbit" | "bitfield" => ('$', "setbit"),
        "pfadd" | "pfmerge" => ('$', "pfadd"),
        "hset" | "hmset" | "hsetnx" => ('h', "hset"),
        "lpush" | "lpushx" => ('l', "lpush"),
        "rpush" | "rpushx" => ('l', "rpush"),
        "sort" => ('l', "sortstore"),
        "sinterstore" | "sunionstore" | "sdiffstore" => ('s', verb),
        "zinterstore" | "zunionstore" | "zdiffstore" | "zrangestore" => ('z', verb),
        "xadd" | "xdel" | "xtrim" => ('t', verb),
        "xgroup" => {
            let is_named = |name: &&str| command[1].eq_ignore_ascii_case(&name.as_bytes()["xgroup-".len()..]);
            ('t', ["xgroup-create", "xgroup-setid", "xgroup-destroy", "xgroup-delconsumer"].into_iter().find(is_named)?)
        }
        _ => return None,
    })
}

//! Sums up what the commands of a unit have changed.

use bytes::Bytes;

use super::allowance::Pool;
use super::libraries;
use super::taken::MIN_ID_BYTES;

/// What a command costs besides its arguments.
pub(super) const COMMAND_BYTES: usize = 128;
/// How many of a unit's commands are compared with those of the libraries.
const SEARCHED_COMMANDS: usize = 8;
/// How many of its arguments are searched for ids. A stopping worker pushes all its jobs back with one command.
const SEARCHED_WORDS: usize = 1024;

#[derive(Debug, Clone, Copy, PartialEq)]
enum Effect {
    Pops,
    Removes,
    Expires,
    Updates,
    Stores,
}

fn effect(name: &str, command: &[Bytes]) -> Effect {
    let is_any = |word: &Bytes, options: &[&str]| options.iter().any(|one| word.eq_ignore_ascii_case(one.as_bytes()));
    match name {
        "lpop" | "rpop" | "lmpop" | "lmove" | "rpoplpush" | "blpop" | "brpop" | "blmpop" | "blmove" | "brpoplpush"
        | "spop" | "smove" | "zpopmin" | "zpopmax" | "zmpop" | "bzpopmin" | "bzpopmax" | "bzmpop" => Effect::Pops,
        "del" | "unlink" | "getdel" | "hdel" | "lrem" | "ltrim" | "srem" | "zrem" | "zremrangebyrank"
        | "zremrangebyscore" | "zremrangebylex" | "xdel" | "xtrim" | "rename" => Effect::Removes,
        "expire" | "pexpire" | "expireat" | "pexpireat" | "persist" | "getex" => Effect::Expires,
        "hset" | "hsetnx" | "hmset" | "hincrby" | "hincrbyfloat" | "sadd" | "zadd" | "zincrby" | "lset" | "xsetid"
        | "incr" | "decr" | "incrby" | "decrby" | "incrbyfloat" | "setex" | "psetex" | "publish" => Effect::Updates,
        "spublish" => Effect::Updates,
        "setbit" | "bitfield" | "pfadd" => Effect::Updates,
        "set" if command.iter().skip(3).any(|word| is_any(word, &["ex", "px", "exat", "pxat"])) => Effect::Updates,
        "xreadgroup" | "xclaim" | "xautoclaim" => Effect::Pops,
        "xack" => Effect::Removes,
        "xgroup" if is_any(&command[1], &["destroy", "delconsumer"]) => Effect::Removes,
        "xgroup" => Effect::Updates,
        "rpush" if libraries::is_log(&command[1]) => Effect::Updates,
        "xadd" if is_any(&command[2], &["maxlen", "minid"]) => Effect::Updates,
        _ => Effect::Stores,
    }
}

/// The changes of one unit.
#[derive(Default)]
pub(super) struct Tally {
    pub pops: bool,
    /// Whether a pop is of a kind that can block.
    pub blocks: bool,
    /// See [`libraries::completes`].
    pub completes: bool,
    pub stores: bool,
    /// Whether it removes something other than by a pop, as the completion of a job does.
    pub removes: bool,
    /// Whether it has removed a member by name, as a scheduler does before it pushes a job that is due.
    pub unschedules: bool,
    /// That member, if its command named no other.
    pub unscheduled: Option<Bytes>,
    /// By how much the stored rows have grown at most. It is negative if bytes have left the database.
    pub growth: isize,
    /// The size of the commands that add.
    pub added_bytes: usize,
    /// The rows of keyspace notifications. They are free, because they expire in a second and no credit allows for them.
    pub event_bytes: usize,
    /// The name, key and longest argument of the first commands.
    pub commands: Vec<(&'static str, Bytes, Bytes)>,
    /// The added keys and values that may contain a job's id.
    pub words: Vec<Bytes>,
    /// The added elements that may be whole jobs.
    pub elements: Vec<Bytes>,
    /// The bytes that it has popped from lists.
    pub popped_bytes: usize,
    /// The size of the members that it has added to sorted sets.
    pub member_bytes: usize,
}

impl Tally {
    pub fn add(&mut self, name: &'static str, command: &[Bytes], growth: isize) {
        self.growth += growth;
        let bytes = COMMAND_BYTES + command.iter().map(Bytes::len).sum::<usize>();
        let key = command.get(1).cloned().unwrap_or_default();
        match effect(name, command) {
            Effect::Expires => return,
            Effect::Pops => {
                self.pops = true;
                self.blocks |= name.starts_with('b') || name == "xreadgroup";
                self.popped_bytes += if matches!(name, "lpop" | "rpop") { growth.min(0).unsigned_abs() } else { 0 };
            }
            Effect::Removes => {
                self.removes = true;
                self.completes |= libraries::completes(name, &key);
                self.unschedules |= name == "zrem";
                if let ("zrem", [_, _, member]) = (name, command) {
                    self.unscheduled = Some(member.clone());
                }
            }
            effect @ (Effect::Updates | Effect::Stores) => {
                self.stores |= effect == Effect::Stores;
                self.added_bytes += bytes;
                if matches!(name, "lpush" | "rpush" | "sadd" | "zadd") {
                    let elements = command[2..].iter().rev().step_by(if name == "zadd" { 2 } else { 1 });
                    self.member_bytes += if name == "zadd" { elements.clone().map(Bytes::len).sum() } else { 0 };
                    self.elements.extend(elements.take(SEARCHED_WORDS - self.elements.len()).cloned());
                }
                if !(name == "hset" && libraries::is_report(&key)) {
                    let words = command.iter().filter(|word| word.len() >= MIN_ID_BYTES);
                    self.words.extend(words.take(SEARCHED_WORDS - self.words.len()).cloned());
                }
            }
        }
        // Each row of a collection repeats its name, so a longer name adds data.
        self.added_bytes += if name == "rename" { bytes } else { 0 };
        if self.commands.len() < SEARCHED_COMMANDS {
            let longest = command.iter().skip(2).max_by_key(|word| word.len());
            self.commands.push((name, key, longest.cloned().unwrap_or_default()));
        }
    }

    /// The bytes that have left the database. A job that only moves to another key frees nothing.
    pub fn freed_bytes(&self) -> usize {
        self.growth.min(0).unsigned_abs()
    }

    /// What a job grows by when it moves from a list to a sorted set, which stores its members twice. Laravel reserves
    /// each job that way, before the job has any credit, so this growth needs none.
    pub fn reservation_bytes(&self) -> usize {
        self.popped_bytes.min(self.member_bytes)
    }

    pub fn only_adds(&self) -> bool {
        !self.pops && !self.removes
    }

    /// Whether the unit stores without removing anything, as a producer does.
    pub fn only_stores(&self) -> bool {
        self.stores && self.only_adds()
    }

    /// The pool of the library whose worker seems to have sent this unit, which adds `bytes`.
    pub fn library_pool(&self, bytes: usize) -> Option<Pool> {
        let pools = self.commands.iter().filter_map(|(name, key, value)| libraries::pool(name, key, value, bytes));
        pools.filter(|pool| *pool != Pool::Heartbeats || !self.only_stores()).min_by_key(|pool| *pool != Pool::Returns)
    }
}

//! Decides which writes a full disk admits. The producers of job queues are refused, while workers can still drain
//! them. In this module, a *job* is an entry of such a queue.
//!
//! # Model
//!
//! A *unit* is a command, an `EXEC` or a script. Only those of its commands that changed something count.
//!
//! | The unit | is admitted as |
//! |---|---|
//! | pops, or moves many jobs | [`Purpose::Takes`], which is refused early, so that the jobs in flight can still finish |
//! | only removes, sets expiries, or stores a cursor | [`Purpose::Frees`] |
//! | removes and adds, as a job's completion does | [`Purpose::Finishes`] |
//! | only adds | [`Purpose::Finishes`] if it has credit, as described below, and otherwise [`Purpose::Adds`] |
//!
//! A worker also writes in separate commands, on any connection of its pool and through any node. Removals therefore
//! earn *credit*, which pays for later additions of two kinds.
//!
//! - *Updates*, such as heartbeats and results, are admitted within an allowance per connection, which each removal
//!   renews.
//! - *Stores*, such as pushes, are admitted up to the size that the connection has removed, or if they contain the id
//!   of a job that was recently [taken](super::taken).

use std::sync::LazyLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use drover_adapter::Purpose;
use drover_adapter::node::Txn;
use parking_lot::Mutex;

use super::taken::TakenJobs;
use crate::forward::Changes;
use crate::{Context, Reply};

/// The bytes of updates that a connection may write between removals. It also caps the credit that removals accumulate.
const ALLOWANCE_BYTES: usize = 1 << 20;
/// A unit that removes something and adds more than this is taken to move jobs in bulk. Refusing it loses no job.
const BULK_BYTES: usize = 4 << 20;
/// What a command costs besides its arguments.
const COMMAND_BYTES: usize = 128;
/// The credit that a removal earns beyond its own size, because a job grows when it is requeued.
const SLACK_BYTES: usize = 512;
/// How many of a unit's adding commands are searched for signs of an existing job.
const SEARCHED_COMMANDS: usize = 8;

/// The credit that all connections of a node share.
#[derive(Default)]
struct Shared {
    /// The bytes earned by all removals. They pay for updates on connections that only record results, and so earn
    /// none.
    credit: AtomicUsize,
    taken: Mutex<TakenJobs>,
}

static SHARED: LazyLock<Shared> = LazyLock::new(Shared::default);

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
        // The log of a job in Bull and BullMQ.
        "rpush" if command[1].ends_with(b":logs") => Effect::Updates,
        "xadd" if is_any(&command[2], &["maxlen", "minid"]) => Effect::Updates,
        _ => Effect::Stores,
    }
}

/// Whether Sidekiq, Celery or Dramatiq hands a job back or records its result. Unlike [`TakenJobs`], this also works if
/// the worker's connections reach different nodes.
fn ends_a_job(name: &str, key: &[u8], value: &[u8]) -> bool {
    let has = |text: &str| value.windows(text.len()).any(|window| window == text.as_bytes());
    match name {
        "zadd" => has(r#""retry_count":"#),
        "rpush" => has(r#""jid":"#) && has(r#""enqueued_at":"#),
        "lpush" => has(r#""delivery_tag": "#) && has(r#""retries": "#) && !has(r#""retries": 0"#),
        "hset" => key.ends_with(b".msgs") && has(r#""redis_message_id":"#) && has(r#""retries":"#),
        "set" | "setex" | "publish" => key.starts_with(b"celery-task-meta-"),
        _ => false,
    }
}

/// What the commands of a unit have changed.
#[derive(Default)]
struct Tally {
    pops: bool,
    stores: bool,
    /// Whether it has removed a member by name, as a scheduler does before it pushes a job that is due.
    unschedules: bool,
    removed_bytes: usize,
    added_bytes: usize,
    /// The name, key and value of the first commands that added.
    added: Vec<(&'static str, Bytes, Bytes)>,
}

impl Tally {
    fn add(&mut self, name: &'static str, command: &[Bytes], reply_bytes: usize, written_bytes: usize) {
        let bytes = COMMAND_BYTES + command.iter().map(Bytes::len).sum::<usize>();
        // These commands rewrite whole pages or strings, so count the bytes written as well as the arguments.
        let bytes = bytes + if matches!(name, "setbit" | "bitfield" | "pfadd") { written_bytes } else { 0 };
        match effect(name, command) {
            Effect::Expires => {}
            effect @ (Effect::Pops | Effect::Removes) => {
                self.pops |= effect == Effect::Pops;
                self.unschedules |= name == "zrem";
                self.removed_bytes += bytes + reply_bytes;
            }
            effect @ (Effect::Updates | Effect::Stores) => {
                self.stores |= effect == Effect::Stores;
                self.added_bytes += bytes;
                if self.added.len() < SEARCHED_COMMANDS {
                    let longest = command.iter().max_by_key(|word| word.len()).filter(|_| name == "xadd");
                    self.added.push((name, command[1].clone(), longest.unwrap_or(&command[command.len() - 1]).clone()));
                }
            }
        }
    }
}

/// What a connection may still add while the disk is full.
#[derive(Default)]
struct Balance {
    credit: usize,
    /// The bytes of its updates since its last removal.
    updated: usize,
    /// Whether it has tried to store more than it removed.
    is_producer: bool,
}

impl Balance {
    fn earn(&mut self, tally: &Tally, shared: &Shared) {
        let earned = tally.removed_bytes + SLACK_BYTES;
        let plus = |credit: usize| (credit + earned).min(ALLOWANCE_BYTES.max(earned));
        shared.credit.update(Ordering::Relaxed, Ordering::Relaxed, plus);
        self.updated = 0;
        if !self.is_producer || tally.unschedules {
            self.credit = plus(self.credit);
        }
    }

    fn pay(&mut self, tally: &Tally, shared: &Shared) -> bool {
        let minus = |credit: usize| credit.checked_sub(tally.added_bytes);
        let names_a_job = || {
            let mut texts = tally.added.iter().flat_map(|(_, key, value)| [key, value]);
            texts.any(|text| shared.taken.lock().pay(text, tally.added_bytes))
        };
        if tally.added.iter().any(|(name, key, value)| ends_a_job(name, key, value)) {
            true
        } else if tally.stores {
            let rest = minus(self.credit).or_else(|| names_a_job().then_some(self.credit));
            self.credit = rest.unwrap_or(0);
            self.is_producer |= rest.is_none();
            rest.is_some()
        } else if self.updated < ALLOWANCE_BYTES {
            // The last update may overdraw, so that one of any size passes.
            self.updated += tally.added_bytes;
            true
        } else if tally.added.iter().all(|(name, ..)| *name == "xadd") {
            // `XACK` earns credit without freeing the entry, so shared credit must not pay for `XADD`.
            names_a_job()
        } else {
            shared.credit.try_update(Ordering::Relaxed, Ordering::Relaxed, minus).is_ok() || names_a_job()
        }
    }
}

/// A connection's credit, and the changes of the unit that it is running.
#[derive(Default)]
struct Account {
    tally: Tally,
    balance: Balance,
}

fn with_account(context: &Context, change: impl FnOnce(&mut Account)) {
    if let Some(session) = &context.session {
        change(&mut session.state::<Mutex<Account>>().lock());
    }
}

/// Counts a write command that has changed rows towards the running unit.
pub(super) fn record(
    context: &Context,
    name: &'static str,
    command: &[Bytes],
    reply_bytes: usize,
    written_bytes: usize,
) {
    with_account(context, |account| account.tally.add(name, command, reply_bytes, written_bytes));
}

/// Takes the changes of a forwarded unit on its executor, to send them to the origin.
pub(crate) fn take_changes(context: &Context) -> Changes {
    let mut tally = Tally::default();
    with_account(context, |account| tally = std::mem::take(&mut account.tally));
    let Tally { pops, unschedules, removed_bytes, added_bytes, .. } = tally;
    Changes { pops, unschedules, removed_bytes: removed_bytes as u64, added_bytes: added_bytes as u64 }
}

/// Decides the [`Purpose`] of one unit. The unit earns or spends credit only once, even if it runs again after a
/// conflict.
#[derive(Default)]
pub(crate) struct Admission {
    is_settled: AtomicBool,
}

impl Admission {
    pub fn begin(&self, context: &Context) {
        with_account(context, |account| account.tally = Tally::default());
    }

    /// Tells `txn` how to admit what the unit has written since [`Admission::begin`].
    pub fn end(&self, context: &Context, txn: &mut Txn, reply: Option<&Reply>) {
        with_account(context, |Account { tally, balance }| {
            // Remember popped jobs even while there is space, because the disk may fill before the worker finishes.
            if let Some(reply) = reply.filter(|_| tally.pops) {
                SHARED.taken.lock().remember(reply);
            }
            // Withdraw the allowance once the quota is overrun. Unlike a disk, a quota never stops all writes, so new
            // connections could otherwise grow the keyspace without bound.
            if tally.added_bytes > 0 && txn.is_quota_overrun() {
                balance.updated = ALLOWANCE_BYTES;
            }
            let has_space = || txn.has_space(Purpose::Adds);
            let purpose = self.decide(&std::mem::take(tally), balance, &SHARED, has_space);
            txn.admit_as(purpose);
        });
    }

    /// Updates the credit for a unit that ran on another node. Nothing is spent, because an executor commits only while
    /// there is space.
    pub fn end_forwarded(&self, context: &Context, changes: &Changes, reply: &Reply) {
        let (removed_bytes, added_bytes) = (changes.removed_bytes as usize, changes.added_bytes as usize);
        let tally = Tally {
            pops: changes.pops,
            unschedules: changes.unschedules,
            removed_bytes,
            added_bytes,
            ..Tally::default()
        };
        if tally.pops {
            SHARED.taken.lock().remember(reply);
        }
        with_account(context, |account| _ = self.decide(&tally, &mut account.balance, &SHARED, || true));
    }

    fn decide(&self, tally: &Tally, balance: &mut Balance, shared: &Shared, has_space: impl Fn() -> bool) -> Purpose {
        if tally.removed_bytes > 0 && !self.is_settled.swap(true, Ordering::Relaxed) {
            balance.earn(tally, shared);
        }
        if tally.pops || tally.removed_bytes > 0 && tally.added_bytes > BULK_BYTES {
            Purpose::Takes
        } else if tally.added_bytes == 0 {
            Purpose::Frees
        } else if self.is_settled.load(Ordering::Relaxed) {
            Purpose::Finishes
        } else if has_space() {
            (balance.updated, balance.is_producer) = (0, false);
            // Not `Adds`: if the disk fills before the adapter checks it, the unit would be refused without having
            // tried its credit.
            Purpose::Finishes
        } else if balance.pay(tally, shared) {
            self.is_settled.store(true, Ordering::Relaxed);
            Purpose::Finishes
        } else {
            Purpose::Adds
        }
    }
}

#[cfg(test)]
mod tests {
    use Purpose::{Adds, Finishes, Frees, Takes};

    use super::*;
    use crate::table;

    /// Semicolons separate the commands. `JOB` is 200 KB, as is the reply of a pop.
    fn tally(unit: &str) -> Tally {
        let mut tally = Tally::default();
        for line in unit.replace("JOB", &"j".repeat(200_000)).split(';') {
            let command: Vec<Bytes> = line.split('|').map(|word| word.to_owned().into()).collect();
            let name = table::resolve(&command).unwrap().name;
            tally.add(name, &command, if name.contains("pop") { 200_000 } else { 0 }, 4096);
        }
        tally
    }

    /// Runs units on one connection to a full disk.
    fn check(shared: &Shared, units: &[(&str, Purpose)]) {
        let mut balance = Balance::default();
        for (index, (unit, expected)) in units.iter().enumerate() {
            let found = Admission::default().decide(&tally(unit), &mut balance, shared, || false);
            assert_eq!(found, *expected, "{index}: {unit}");
        }
    }

    #[test]
    fn a_streams_consumers_pay_for_their_retries_but_not_for_its_producer() {
        let (shared, job) = (&Shared::default(), "6f1c2a9e-77b0-4c1d-9d3e-000000000008");
        check(shared, &[("xreadgroup|group|g|c|streams|s|>", Takes), ("xack|s|g|1", Frees)]);
        shared.taken.lock().remember(&Reply::Map(vec![(Reply::bulk("s"), Reply::bulk(job))]));
        check(shared, &[(&format!("xadd|s|*|job|{job}|attempt|2"), Finishes)]);
        check(shared, &[("xadd|s|maxlen|9|*|f|JOBJOBJOBJOBJOBJOB", Finishes), ("xadd|s|maxlen|9|*|f|v", Adds)]);
    }

    #[test]
    fn a_new_connection_may_remove_and_update_but_not_store() {
        for unit in [
            ("sadd|queues|q;lpush|q|a", Adds),
            ("rpush|q|a;expire|q|9", Adds),
            ("set|ex|ex", Adds),
            ("bitop|or|a|b", Adds),
            ("sort|a|store|b", Adds),
            ("bitfield|h|incrby|u16|#3|1;setbit|b|7|1;pfadd|p|a", Finishes),
            ("xadd|s|*|f|v", Adds),
            (r#"lpush|q|{"retries": 0, "delivery_tag": "a"}"#, Adds),
            (r#"lpush|q|{"retries": 1, "delivery_tag": "a"}"#, Finishes),
            (r#"rpush|q|{"jid":"a","enqueued_at":1}"#, Finishes),
            (r#"hset|q.msgs|a|{"retries":1,"redis_message_id":"a"};rpush|q|a"#, Finishes),
            (r#"hset|q.msgs|a|{"redis_message_id":"a"};rpush|q|a"#, Adds),
            ("rpush|bull:q:7:logs|started", Finishes),
            ("rename|wait|paused;set|is-paused|1", Finishes),
            ("set|lock|a|NX|PX|9", Finishes),
            ("hset|job|progress|5;xadd|events|MAXLEN|9|*|f|v", Finishes),
            ("zadd|retry|1|JOB", Finishes),
            ("zrem|delayed|a;rpush|q|JOB", Finishes),
            ("rpoplpush|q|active;set|lock|a", Takes),
            (&format!("zrem|delayed|a;rpush|q{}", "|JOB".repeat(21)), Takes),
            ("ltrim|q|0|1", Frees),
            ("expire|q|9", Frees),
        ] {
            check(&Shared::default(), &[unit]);
        }
    }

    #[test]
    fn a_connection_stores_what_it_removed_until_it_has_tried_to_store_more() {
        let (pop, unschedule) = (("rpop|q", Takes), ("zrem|schedule|JOB", Frees));
        let (push, refused) = (("lpush|q|JOB", Finishes), ("lpush|q|JOB", Adds));
        check(&Shared::default(), &[pop, push, refused, pop, refused, unschedule, push, refused]);
    }

    #[test]
    fn any_connection_may_store_a_job_that_was_taken() {
        let shared = Shared::default();
        shared.taken.lock().remember(&Reply::bulk("id=4c1d9d3e6f1c2a9e try=1"));
        check(&shared, &[("lpush|q|id=77b09d3e6f1c2a9e", Adds), ("lpush|q|id=4c1d9d3e6f1c2a9e try=2", Finishes)]);
    }

    #[test]
    fn updates_beyond_the_allowance_need_a_removal_on_the_node() {
        let (shared, update, refused) = (Shared::default(), ("hset|h|f|JOB", Finishes), ("hset|h|f|JOB", Adds));
        let allowance = [update; 6];
        check(&shared, &[&allowance[..], &[refused, ("del|h", Frees)], &allowance, &[refused]].concat());
        check(&shared, &[("rpop|q", Takes)]);
        check(&shared, &[&allowance[..], &[update, refused]].concat());
    }

    #[test]
    fn a_unit_that_runs_again_pays_once() {
        let (admission, mut balance) = (Admission::default(), Balance { credit: 250_000, ..Balance::default() });
        for _ in 0..2 {
            assert_eq!(admission.decide(&tally("lpush|q|JOB"), &mut balance, &Shared::default(), || false), Finishes);
        }
    }
}

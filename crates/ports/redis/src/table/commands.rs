//! Every command: its kind, function, arity, keys and flags.

use super::Flag::{
    Blocking, Immediate, Local, NoAuth, NoMulti, NoScript, Redelivers, Scans, Script, Subscriber, Writes,
};
use super::keys::Place::{self, At, BeforeTimeout, Counted, From, Pairs, Stored, Streams};
use super::keys::{Access, Keys, bitfield_writes, set_has_get, zadd_has_incr};
use super::{Function, Spec, describe};
use crate::commands::algebra::Operation::{Difference, Intersection, Union};
use crate::commands::collection::End::{Back, Front};
use crate::commands::key::Unit::{Ex, ExAt, Px, PxAt};
use crate::commands::zset::{By, Form};
use crate::commands::{bitmap, collection, hash, hyperloglog, key, list, sample, set, sort, stream, string, zset};
use crate::pubsub::Mode;
use crate::rows::Kind;
use crate::{cursor, multi, pubsub, script, sentinel, server};

/// A command has the name of its function, unless it is written `name = function(detail)`. The function gets any
/// detail after the command's arguments.
macro_rules! spec {
    ($kind:ident, $module:ident::$name:ident, $($rest:tt)*) => {
        spec!($kind, $name = $module::$name(), $($rest)*)
    };
    (
        $kind:ident, $name:ident = $module:ident::$run:ident($($with:expr)?),
        $arity:literal, $keys:expr $(, $flag:ident)*
    ) => {
        Spec {
            name: stringify!($name),
            arity: $arity,
            keys: &$keys,
            flags: &[$($flag),*],
            function: Function::$kind(|target, args| Box::pin($module::$run(target, args $(, $with)?))),
        }
    };
}

const READ: Keys = read(At(1));
const WRITE: Keys = write(At(1));
const BOTH: Keys = both(At(1));

const fn read(place: Place) -> Keys {
    Keys::new(place, Access::Read)
}

const fn write(place: Place) -> Keys {
    Keys::new(place, Access::Write)
}

const fn both(place: Place) -> Keys {
    Keys::new(place, Access::Both)
}

pub(super) static COMMANDS: &[Spec] = &[
    // Connections and the server
    spec!(Connection, server::auth, -2, [], NoAuth, NoMulti),
    spec!(Connection, server::hello, -1, [], NoAuth, NoMulti),
    spec!(Data, server::ping, -1, [], Subscriber, Local),
    spec!(Data, server::echo, 2, [], Local),
    spec!(Connection, server::quit, -1, [], NoAuth, Subscriber, Immediate),
    spec!(Connection, server::reset, 1, [], NoAuth, Subscriber, Immediate),
    spec!(Connection, server::select, 2, []),
    spec!(Connection, server::client, -2, []),
    spec!(Data, describe::command, -1, [], Local),
    spec!(Connection, server::info, -1, []),
    spec!(Connection, server::config, -2, []),
    spec!(Data, server::time, 1, []),
    spec!(Connection, server::wait, 3, []),
    spec!(Connection, server::acl, -2, []),
    spec!(Connection, server::latency, -2, []),
    spec!(Connection, server::module, -2, []),
    spec!(Connection, server::slowlog, -2, []),
    spec!(Connection, server::readonly, 1, []),
    spec!(Connection, readwrite = server::readonly(), 1, []),
    spec!(Connection, sentinel::role, 1, []),
    spec!(Connection, sentinel::sentinel, -2, []),
    // Keys
    spec!(Data, key::dbsize, 1, [], Scans),
    spec!(Connection, key::flushdb, -1, [], NoMulti, Writes),
    spec!(Connection, key::flushall, -1, [], NoMulti, Writes),
    spec!(Data, key::del, -2, [write(From(1))]),
    spec!(Data, unlink = key::del(), -2, [write(From(1))]),
    spec!(Data, key::exists, -2, [read(From(1))]),
    spec!(Data, type = key::type_(), 2, [READ]),
    spec!(Data, expire = key::expire(Ex), -3, [WRITE]),
    spec!(Data, pexpire = key::expire(Px), -3, [WRITE]),
    spec!(Data, expireat = key::expire(ExAt), -3, [WRITE]),
    spec!(Data, pexpireat = key::expire(PxAt), -3, [WRITE]),
    spec!(Data, expiretime = key::ttl(ExAt), 2, [READ]),
    spec!(Data, pexpiretime = key::ttl(PxAt), 2, [READ]),
    spec!(Data, ttl = key::ttl(Ex), 2, [READ]),
    spec!(Data, pttl = key::ttl(Px), 2, [READ]),
    spec!(Data, key::persist, 2, [WRITE]),
    spec!(Data, key::rename, 3, [BOTH, write(At(2))]),
    spec!(Data, key::renamenx, 3, [BOTH, write(At(2))]),
    spec!(Data, key::copy, -3, [READ, write(At(2))]),
    spec!(Data, key::keys, 2, [], Scans),
    spec!(Data, key::scan, -2, [], Scans),
    spec!(Data, touch = key::exists(), -2, [read(From(1))]),
    spec!(Data, key::randomkey, 1, [], Scans),
    spec!(Data, key::object, -2, [read(At(2))]),
    spec!(Data, key::memory, -2, [read(At(2))]),
    spec!(Data, sort::sort, -2, [READ, write(Stored)]),
    spec!(Data, sort::sort_ro, -2, [READ]),
    // Strings
    spec!(Data, string::get, 2, [READ]),
    spec!(Data, string::set, -3, [Keys { needs_both_grants: set_has_get, ..WRITE }]),
    spec!(Data, setnx = string::msetnx(), 3, [WRITE]),
    spec!(Data, setex = string::set_expiring(Ex), 4, [WRITE]),
    spec!(Data, psetex = string::set_expiring(Px), 4, [WRITE]),
    spec!(Data, string::getset, 3, [BOTH]),
    spec!(Data, string::getdel, 2, [BOTH]),
    spec!(Data, string::getex, -2, [BOTH]),
    spec!(Data, string::mget, -2, [read(From(1))]),
    spec!(Data, string::mset, -3, [write(Pairs)]),
    spec!(Data, string::msetnx, -3, [write(Pairs)]),
    spec!(Data, incr = string::step(1), 2, [BOTH]),
    spec!(Data, decr = string::step(-1), 2, [BOTH]),
    spec!(Data, string::incrby, 3, [BOTH]),
    spec!(Data, string::decrby, 3, [BOTH]),
    spec!(Data, string::incrbyfloat, 3, [BOTH]),
    spec!(Data, string::append, 3, [WRITE]),
    spec!(Data, string::strlen, 2, [READ]),
    spec!(Data, string::getrange, 4, [READ]),
    spec!(Data, substr = string::getrange(), 4, [READ]),
    spec!(Data, string::setrange, 4, [WRITE]),
    // Bitmaps
    spec!(Data, bitmap::getbit, 3, [READ]),
    spec!(Data, bitmap::setbit, 4, [BOTH]),
    spec!(Data, bitmap::bitcount, -2, [READ]),
    spec!(Data, bitmap::bitpos, -3, [READ]),
    spec!(Data, bitmap::bitop, -4, [write(At(2)), read(From(3))]),
    spec!(Data, bitmap::bitfield, -2, [Keys { needs_both_grants: bitfield_writes, ..READ }], Writes),
    spec!(Data, bitmap::bitfield_ro, -2, [READ]),
    // HyperLogLogs
    spec!(Data, hyperloglog::pfadd, -2, [WRITE]),
    spec!(Data, hyperloglog::pfcount, -2, [read(From(1))]),
    spec!(Data, hyperloglog::pfmerge, -2, [BOTH, read(From(2))]),
    // Hashes
    spec!(Data, hash::hset, -4, [WRITE]),
    spec!(Data, hash::hsetnx, 4, [WRITE]),
    spec!(Data, hash::hmset, -4, [WRITE]),
    spec!(Data, hash::hget, 3, [READ]),
    spec!(Data, hash::hmget, -3, [READ]),
    spec!(Data, hdel = collection::remove(Kind::Hash), -3, [WRITE]),
    spec!(Data, hexists = collection::contains(Kind::Hash), 3, [READ]),
    spec!(Data, hlen = collection::len(Kind::Hash), 2, [READ]),
    spec!(Data, hash::hkeys, 2, [READ]),
    spec!(Data, hash::hvals, 2, [READ]),
    spec!(Data, hash::hgetall, 2, [READ]),
    spec!(Data, hash::hincrby, 4, [BOTH]),
    spec!(Data, hash::hincrbyfloat, 4, [BOTH]),
    spec!(Data, hash::hstrlen, 3, [READ]),
    spec!(Data, hscan = cursor::scan_map(Kind::Hash), -3, [READ]),
    spec!(Data, hrandfield = sample::random(Kind::Hash), -2, [READ]),
    // Lists
    spec!(Data, lpush = list::push(Front), -3, [WRITE]),
    spec!(Data, rpush = list::push(Back), -3, [WRITE]),
    spec!(Data, lpushx = list::push_existing(Front), -3, [WRITE]),
    spec!(Data, rpushx = list::push_existing(Back), -3, [WRITE]),
    spec!(Data, lpop = list::pop(Front), -2, [BOTH], Redelivers),
    spec!(Data, rpop = list::pop(Back), -2, [BOTH], Redelivers),
    spec!(Data, llen = collection::len(Kind::List), 2, [READ]),
    spec!(Data, list::lindex, 3, [READ]),
    spec!(Data, list::lrange, 4, [READ]),
    spec!(Data, list::lset, 4, [WRITE]),
    spec!(Data, list::lrem, 4, [WRITE]),
    spec!(Data, list::ltrim, 4, [WRITE]),
    spec!(Data, list::linsert, 5, [WRITE]),
    spec!(Data, list::lpos, -3, [READ]),
    spec!(Data, list::lmove, 5, [BOTH, write(At(2))]),
    spec!(Data, rpoplpush = list::lmove(), 3, [BOTH, write(At(2))]),
    spec!(Data, lmpop = list::pop_many(), -4, [both(Counted(1))], Redelivers),
    spec!(Data, blpop = list::pop_or_block(Front), -3, [both(BeforeTimeout)], Blocking, NoScript, Redelivers),
    spec!(Data, brpop = list::pop_or_block(Back), -3, [both(BeforeTimeout)], Blocking, NoScript, Redelivers),
    spec!(Data, blmove = list::lmove(), 6, [BOTH, write(At(2))], Blocking, NoScript),
    spec!(Data, brpoplpush = list::lmove(), 4, [BOTH, write(At(2))], Blocking, NoScript),
    spec!(Data, blmpop = list::pop_many(), -5, [both(Counted(2))], Blocking, Redelivers),
    // Sets
    spec!(Data, set::sadd, -3, [WRITE]),
    spec!(Data, srem = collection::remove(Kind::Set), -3, [WRITE]),
    spec!(Data, sismember = collection::contains(Kind::Set), 3, [READ]),
    spec!(Data, set::smismember, -3, [READ]),
    spec!(Data, set::smembers, 2, [READ]),
    spec!(Data, scard = collection::len(Kind::Set), 2, [READ]),
    spec!(Data, set::spop, -2, [BOTH]),
    spec!(Data, srandmember = sample::random(Kind::Set), -2, [READ]),
    spec!(Data, set::smove, 4, [BOTH, write(At(2))]),
    spec!(Data, sscan = cursor::scan_map(Kind::Set), -3, [READ]),
    spec!(Data, sinter = set::combine(Intersection), -2, [read(From(1))]),
    spec!(Data, sunion = set::combine(Union), -2, [read(From(1))]),
    spec!(Data, sdiff = set::combine(Difference), -2, [read(From(1))]),
    spec!(Data, sinterstore = set::store(Intersection), -3, [WRITE, read(From(2))]),
    spec!(Data, sunionstore = set::store(Union), -3, [WRITE, read(From(2))]),
    spec!(Data, sdiffstore = set::store(Difference), -3, [WRITE, read(From(2))]),
    spec!(Data, set::sintercard, -3, [read(Counted(1))]),
    // Sorted sets
    spec!(Data, zset::zadd, -4, [Keys { needs_both_grants: zadd_has_incr, ..WRITE }]),
    spec!(Data, zset::zrem, -3, [WRITE]),
    spec!(Data, zset::zscore, 3, [READ]),
    spec!(Data, zset::zmscore, -3, [READ]),
    spec!(Data, zset::zincrby, 4, [BOTH]),
    spec!(Data, zset::zcard, 2, [READ]),
    spec!(Data, zcount = zset::count(By::Score), 4, [READ]),
    spec!(Data, zlexcount = zset::count(By::Lex), 4, [READ]),
    spec!(Data, zrank = zset::rank(Front), 3, [READ]),
    spec!(Data, zrevrank = zset::rank(Back), 3, [READ]),
    spec!(Data, zrange = zset::range(Form::General), -4, [READ]),
    spec!(Data, zrevrange = zset::range(Form::Fixed(By::Rank, Back)), -4, [READ]),
    spec!(Data, zrangebyscore = zset::range(Form::Fixed(By::Score, Front)), -4, [READ]),
    spec!(Data, zrevrangebyscore = zset::range(Form::Fixed(By::Score, Back)), -4, [READ]),
    spec!(Data, zrangebylex = zset::range(Form::Fixed(By::Lex, Front)), -4, [READ]),
    spec!(Data, zrevrangebylex = zset::range(Form::Fixed(By::Lex, Back)), -4, [READ]),
    spec!(Data, zset::zrangestore, -5, [WRITE, read(At(2))]),
    spec!(Data, zremrangebyrank = zset::remove_range(By::Rank), 4, [WRITE]),
    spec!(Data, zremrangebyscore = zset::remove_range(By::Score), 4, [WRITE]),
    spec!(Data, zremrangebylex = zset::remove_range(By::Lex), 4, [WRITE]),
    spec!(Data, zpopmin = zset::pop(Front), -2, [BOTH]),
    spec!(Data, zpopmax = zset::pop(Back), -2, [BOTH]),
    spec!(Data, bzpopmin = zset::pop_or_block(Front), -3, [both(BeforeTimeout)], Blocking, NoScript),
    spec!(Data, bzpopmax = zset::pop_or_block(Back), -3, [both(BeforeTimeout)], Blocking, NoScript),
    spec!(Data, zmpop = zset::pop_many(), -4, [both(Counted(1))]),
    spec!(Data, bzmpop = zset::pop_many(), -5, [both(Counted(2))], Blocking),
    spec!(Data, zscan = cursor::scan_map(Kind::SortedSet), -3, [READ]),
    spec!(Data, zset::zrandmember, -2, [READ]),
    spec!(Data, zunion = zset::combine(Union), -3, [read(Counted(1))]),
    spec!(Data, zinter = zset::combine(Intersection), -3, [read(Counted(1))]),
    spec!(Data, zdiff = zset::combine(Difference), -3, [read(Counted(1))]),
    spec!(Data, zunionstore = zset::store(Union), -4, [WRITE, read(Counted(2))]),
    spec!(Data, zinterstore = zset::store(Intersection), -4, [WRITE, read(Counted(2))]),
    spec!(Data, zdiffstore = zset::store(Difference), -4, [WRITE, read(Counted(2))]),
    spec!(Data, zset::zintercard, -3, [read(Counted(1))]),
    // Streams
    spec!(Data, stream::xadd, -5, [WRITE]),
    spec!(Data, xlen = collection::len(Kind::Stream), 2, [READ]),
    spec!(Data, xrange = stream::range(Front), -4, [READ]),
    spec!(Data, xrevrange = stream::range(Back), -4, [READ]),
    spec!(Data, stream::xdel, -3, [WRITE]),
    spec!(Data, stream::xtrim, -4, [WRITE]),
    spec!(Data, stream::xread, -4, [read(Streams)], Blocking),
    spec!(Data, stream::xgroup, -2, [write(At(2))]),
    spec!(Data, stream::xreadgroup, -7, [both(Streams)], Blocking),
    spec!(Data, stream::xack, -4, [WRITE]),
    spec!(Data, stream::xpending, -3, [READ]),
    spec!(Data, stream::xclaim, -6, [BOTH]),
    spec!(Data, stream::xautoclaim, -6, [BOTH]),
    spec!(Data, stream::xsetid, -3, [WRITE]),
    spec!(Data, stream::xinfo, -2, [read(At(2))]),
    // Transactions
    spec!(Connection, multi::multi, 1, [], Immediate),
    spec!(Connection, multi::exec, 1, [], Immediate),
    spec!(Connection, multi::discard, 1, [], Immediate),
    spec!(Connection, multi::watch, -2, [read(From(1))], Immediate),
    spec!(Connection, multi::unwatch, 1, []),
    // Scripts
    spec!(Data, script::eval, -3, [both(Counted(2))], Script),
    spec!(Data, script::evalsha, -3, [both(Counted(2))], Script),
    spec!(Data, script::eval_ro, -3, [read(Counted(2))], Script),
    spec!(Data, evalsha_ro = script::evalsha(), -3, [read(Counted(2))], Script),
    spec!(Connection, script::script, -2, [], NoMulti),
    spec!(Connection, script::function, -2, []),
    // Pub/sub
    spec!(Data, publish = pubsub::publish(Mode::Channel), 3, [], Writes),
    spec!(Connection, subscribe = pubsub::subscribe(Mode::Channel), -2, [], Subscriber, NoMulti),
    spec!(Connection, unsubscribe = pubsub::unsubscribe(Mode::Channel), -1, [], Subscriber, NoMulti),
    spec!(Data, spublish = pubsub::publish(Mode::Shard), 3, [], Writes),
    spec!(Connection, ssubscribe = pubsub::subscribe(Mode::Shard), -2, [], Subscriber, NoMulti),
    spec!(Connection, sunsubscribe = pubsub::unsubscribe(Mode::Shard), -1, [], Subscriber, NoMulti),
    spec!(Connection, psubscribe = pubsub::subscribe(Mode::Pattern), -2, [], Subscriber, NoMulti),
    spec!(Connection, punsubscribe = pubsub::unsubscribe(Mode::Pattern), -1, [], Subscriber, NoMulti),
    spec!(Data, pubsub::pubsub, -2, []),
];

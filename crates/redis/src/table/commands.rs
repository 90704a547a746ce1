//! Every command: its kind, function, arity, keys and flags.

use super::Flag::{Blocking, Immediate, Local, NoAuth, NoMulti, NoScript, Scans, Script, Subscriber, Writes};
use super::keys::Place::{self, At, BeforeTimeout, Counted, From, Pairs, Streams};
use super::keys::{Access, Keys, set_has_get, zadd_has_incr};
use super::{Function, Spec, describe};
use crate::commands::{hash, key, list, set, stream, string, zset};
use crate::{multi, pubsub, script, server};

/// A command has the name of its function.
macro_rules! spec {
    ($kind:ident, $module:ident::$name:ident, $arity:literal, $keys:expr $(, $flag:ident)*) => {
        Spec {
            name: stringify!($name),
            arity: $arity,
            keys: &$keys,
            flags: &[$($flag),*],
            function: Function::$kind(|target, args| Box::pin($module::$name(target, args))),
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
    spec!(Connection, server::select, 2, [], NoMulti),
    spec!(Connection, server::client, -2, []),
    spec!(Data, describe::command, -1, [], Local),
    spec!(Connection, server::info, -1, []),
    spec!(Connection, server::config, -2, []),
    spec!(Data, server::time, 1, []),
    spec!(Connection, server::wait, 3, []),
    // Keys
    spec!(Data, key::dbsize, 1, [], Scans),
    spec!(Connection, key::flushdb, -1, [], NoMulti, Writes),
    spec!(Connection, key::flushall, -1, [], NoMulti, Writes),
    spec!(Data, key::del, -2, [write(From(1))]),
    spec!(Data, key::unlink, -2, [write(From(1))]),
    spec!(Data, key::exists, -2, [read(From(1))]),
    Spec { name: "type", ..spec!(Data, key::type_, 2, [READ]) },
    spec!(Data, key::expire, -3, [WRITE]),
    spec!(Data, key::pexpire, -3, [WRITE]),
    spec!(Data, key::expireat, -3, [WRITE]),
    spec!(Data, key::pexpireat, -3, [WRITE]),
    spec!(Data, key::expiretime, 2, [READ]),
    spec!(Data, key::pexpiretime, 2, [READ]),
    spec!(Data, key::ttl, 2, [READ]),
    spec!(Data, key::pttl, 2, [READ]),
    spec!(Data, key::persist, 2, [WRITE]),
    spec!(Data, key::rename, 3, [BOTH, write(At(2))]),
    spec!(Data, key::renamenx, 3, [BOTH, write(At(2))]),
    spec!(Data, key::copy, -3, [READ, write(At(2))]),
    spec!(Data, key::keys, 2, [], Scans),
    spec!(Data, key::scan, -2, [], Scans),
    spec!(Data, key::touch, -2, [read(From(1))]),
    spec!(Data, key::randomkey, 1, [], Scans),
    spec!(Data, key::object, -2, [read(At(2))]),
    spec!(Data, key::memory, -2, [read(At(2))]),
    // Strings
    spec!(Data, string::get, 2, [READ]),
    spec!(Data, string::set, -3, [Keys { reveals: set_has_get, ..WRITE }]),
    spec!(Data, string::setnx, 3, [WRITE]),
    spec!(Data, string::setex, 4, [WRITE]),
    spec!(Data, string::psetex, 4, [WRITE]),
    spec!(Data, string::getset, 3, [BOTH]),
    spec!(Data, string::getdel, 2, [BOTH]),
    spec!(Data, string::getex, -2, [BOTH]),
    spec!(Data, string::mget, -2, [read(From(1))]),
    spec!(Data, string::mset, -3, [write(Pairs)]),
    spec!(Data, string::msetnx, -3, [write(Pairs)]),
    spec!(Data, string::incr, 2, [BOTH]),
    spec!(Data, string::decr, 2, [BOTH]),
    spec!(Data, string::incrby, 3, [BOTH]),
    spec!(Data, string::decrby, 3, [BOTH]),
    spec!(Data, string::incrbyfloat, 3, [BOTH]),
    spec!(Data, string::append, 3, [WRITE]),
    spec!(Data, string::strlen, 2, [READ]),
    spec!(Data, string::getrange, 4, [READ]),
    Spec { name: "substr", ..spec!(Data, string::getrange, 4, [READ]) },
    spec!(Data, string::setrange, 4, [WRITE]),
    // Hashes
    spec!(Data, hash::hset, -4, [WRITE]),
    spec!(Data, hash::hsetnx, 4, [WRITE]),
    spec!(Data, hash::hmset, -4, [WRITE]),
    spec!(Data, hash::hget, 3, [READ]),
    spec!(Data, hash::hmget, -3, [READ]),
    spec!(Data, hash::hdel, -3, [WRITE]),
    spec!(Data, hash::hexists, 3, [READ]),
    spec!(Data, hash::hlen, 2, [READ]),
    spec!(Data, hash::hkeys, 2, [READ]),
    spec!(Data, hash::hvals, 2, [READ]),
    spec!(Data, hash::hgetall, 2, [READ]),
    spec!(Data, hash::hincrby, 4, [BOTH]),
    spec!(Data, hash::hincrbyfloat, 4, [BOTH]),
    spec!(Data, hash::hstrlen, 3, [READ]),
    spec!(Data, hash::hscan, -3, [READ]),
    spec!(Data, hash::hrandfield, -2, [READ]),
    // Lists
    spec!(Data, list::lpush, -3, [WRITE]),
    spec!(Data, list::rpush, -3, [WRITE]),
    spec!(Data, list::lpushx, -3, [WRITE]),
    spec!(Data, list::rpushx, -3, [WRITE]),
    spec!(Data, list::lpop, -2, [BOTH]),
    spec!(Data, list::rpop, -2, [BOTH]),
    spec!(Data, list::llen, 2, [READ]),
    spec!(Data, list::lindex, 3, [READ]),
    spec!(Data, list::lrange, 4, [READ]),
    spec!(Data, list::lset, 4, [WRITE]),
    spec!(Data, list::lrem, 4, [WRITE]),
    spec!(Data, list::ltrim, 4, [WRITE]),
    spec!(Data, list::linsert, 5, [WRITE]),
    spec!(Data, list::lpos, -3, [READ]),
    spec!(Data, list::lmove, 5, [BOTH, write(At(2))]),
    spec!(Data, list::rpoplpush, 3, [BOTH, write(At(2))]),
    spec!(Data, list::lmpop, -4, [both(Counted(1))]),
    spec!(Data, list::blpop, -3, [both(BeforeTimeout)], Blocking, NoScript),
    spec!(Data, list::brpop, -3, [both(BeforeTimeout)], Blocking, NoScript),
    spec!(Data, list::blmove, 6, [BOTH, write(At(2))], Blocking, NoScript),
    spec!(Data, list::brpoplpush, 4, [BOTH, write(At(2))], Blocking, NoScript),
    spec!(Data, list::blmpop, -5, [both(Counted(2))], Blocking),
    // Sets
    spec!(Data, set::sadd, -3, [WRITE]),
    spec!(Data, set::srem, -3, [WRITE]),
    spec!(Data, set::sismember, 3, [READ]),
    spec!(Data, set::smismember, -3, [READ]),
    spec!(Data, set::smembers, 2, [READ]),
    spec!(Data, set::scard, 2, [READ]),
    spec!(Data, set::spop, -2, [BOTH]),
    spec!(Data, set::srandmember, -2, [READ]),
    spec!(Data, set::smove, 4, [BOTH, write(At(2))]),
    spec!(Data, set::sscan, -3, [READ]),
    spec!(Data, set::sinter, -2, [read(From(1))]),
    spec!(Data, set::sunion, -2, [read(From(1))]),
    spec!(Data, set::sdiff, -2, [read(From(1))]),
    spec!(Data, set::sinterstore, -3, [WRITE, read(From(2))]),
    spec!(Data, set::sunionstore, -3, [WRITE, read(From(2))]),
    spec!(Data, set::sdiffstore, -3, [WRITE, read(From(2))]),
    spec!(Data, set::sintercard, -3, [read(Counted(1))]),
    // Sorted sets
    spec!(Data, zset::zadd, -4, [Keys { reveals: zadd_has_incr, ..WRITE }]),
    spec!(Data, zset::zrem, -3, [WRITE]),
    spec!(Data, zset::zscore, 3, [READ]),
    spec!(Data, zset::zmscore, -3, [READ]),
    spec!(Data, zset::zincrby, 4, [BOTH]),
    spec!(Data, zset::zcard, 2, [READ]),
    spec!(Data, zset::zcount, 4, [READ]),
    spec!(Data, zset::zlexcount, 4, [READ]),
    spec!(Data, zset::zrank, 3, [READ]),
    spec!(Data, zset::zrevrank, 3, [READ]),
    spec!(Data, zset::zrange, -4, [READ]),
    spec!(Data, zset::zrevrange, -4, [READ]),
    spec!(Data, zset::zrangebyscore, -4, [READ]),
    spec!(Data, zset::zrevrangebyscore, -4, [READ]),
    spec!(Data, zset::zrangebylex, -4, [READ]),
    spec!(Data, zset::zrevrangebylex, -4, [READ]),
    spec!(Data, zset::zrangestore, -5, [WRITE, read(At(2))]),
    spec!(Data, zset::zremrangebyrank, 4, [WRITE]),
    spec!(Data, zset::zremrangebyscore, 4, [WRITE]),
    spec!(Data, zset::zremrangebylex, 4, [WRITE]),
    spec!(Data, zset::zpopmin, -2, [BOTH]),
    spec!(Data, zset::zpopmax, -2, [BOTH]),
    spec!(Data, zset::bzpopmin, -3, [both(BeforeTimeout)], Blocking, NoScript),
    spec!(Data, zset::bzpopmax, -3, [both(BeforeTimeout)], Blocking, NoScript),
    spec!(Data, zset::zmpop, -4, [both(Counted(1))]),
    spec!(Data, zset::bzmpop, -5, [both(Counted(2))], Blocking),
    spec!(Data, zset::zscan, -3, [READ]),
    spec!(Data, zset::zrandmember, -2, [READ]),
    spec!(Data, zset::zunion, -3, [read(Counted(1))]),
    spec!(Data, zset::zinter, -3, [read(Counted(1))]),
    spec!(Data, zset::zdiff, -3, [read(Counted(1))]),
    spec!(Data, zset::zunionstore, -4, [WRITE, read(Counted(2))]),
    spec!(Data, zset::zinterstore, -4, [WRITE, read(Counted(2))]),
    spec!(Data, zset::zdiffstore, -4, [WRITE, read(Counted(2))]),
    spec!(Data, zset::zintercard, -3, [read(Counted(1))]),
    // Streams
    spec!(Data, stream::xadd, -5, [WRITE]),
    spec!(Data, stream::xlen, 2, [READ]),
    spec!(Data, stream::xrange, -4, [READ]),
    spec!(Data, stream::xrevrange, -4, [READ]),
    spec!(Data, stream::xdel, -3, [WRITE]),
    spec!(Data, stream::xtrim, -4, [WRITE]),
    spec!(Data, stream::xread, -4, [read(Streams)], Blocking),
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
    spec!(Data, script::evalsha_ro, -3, [read(Counted(2))], Script),
    spec!(Connection, script::script, -2, [], NoMulti),
    spec!(Connection, script::function, -2, []),
    // Pub/sub
    spec!(Data, pubsub::publish, 3, [], Writes),
    spec!(Connection, pubsub::subscribe, -2, [], Subscriber, NoMulti),
    spec!(Connection, pubsub::unsubscribe, -1, [], Subscriber, NoMulti),
    spec!(Connection, pubsub::psubscribe, -2, [], Subscriber, NoMulti),
    spec!(Connection, pubsub::punsubscribe, -1, [], Subscriber, NoMulti),
    spec!(Data, pubsub::pubsub, -2, []),
];

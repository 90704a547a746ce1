//! The commands on keys and on each type of value. Each is a function of a transaction, named as in Redis.

pub(crate) mod hash;
pub(crate) mod key;
pub(crate) mod list;
pub(crate) mod set;
pub(crate) mod stream;
pub(crate) mod string;
pub(crate) mod zset;

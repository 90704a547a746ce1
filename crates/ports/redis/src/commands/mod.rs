//! The commands on keys and on each type of value. Each is a function of a transaction, named as in Redis.

mod algebra;
pub(crate) mod bitmap;
mod collection;
pub(crate) mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod key;
pub(crate) mod list;
mod sample;
pub(crate) mod set;
pub(crate) mod sort;
pub(crate) mod stream;
pub(crate) mod string;
#[cfg(test)]
mod tests;
pub(crate) mod zset;

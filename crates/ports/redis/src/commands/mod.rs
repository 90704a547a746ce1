//! The commands on keys and on each type of value. Each is a function of a transaction. Commands that differ only in
//! a detail, such as the end of a list, share one function, to which the table passes that detail.

pub(crate) mod algebra;
pub(crate) mod bitmap;
pub(crate) mod collection;
pub(crate) mod hash;
pub(crate) mod hyperloglog;
pub(crate) mod key;
pub(crate) mod list;
pub(crate) mod sample;
pub(crate) mod set;
pub(crate) mod sort;
pub(crate) mod stream;
pub(crate) mod string;
#[cfg(test)]
mod tests;
pub(crate) mod zset;

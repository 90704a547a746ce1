//! The decisions. They do no I/O, and take the time as an argument.

pub mod batch;
pub mod create;
pub mod merge;
pub mod pieces;
pub mod restore;
pub mod retention;
pub mod schedule;

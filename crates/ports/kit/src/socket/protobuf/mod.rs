//! Inspects an encoded protobuf message without decoding it.
//!
//! # Model
//!
//! A decoded message is about as large as its encoding, except for its *list items*: the values of repeated fields and
//! the entries of maps, at any depth. An empty item takes one or two bytes on the wire, and up to a hundred times that
//! in memory. A port therefore counts the items of a request first, refuses too many, and charges the others to the
//! memory budget.
//!
//! The count follows the protocol's descriptors, so it covers a new field or method without any change here.

mod fields;
mod shape;

pub use fields::{Encoded, next_field};
pub use shape::{CountError, MAX_DEPTH, Shape, Shapes};

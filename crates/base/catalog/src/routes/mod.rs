//! Routes, route maps and deltas between maps.
//!
//! A map stores its routes in chunks of a few hundred ([`tiles`]). Consecutive versions share all unchanged chunks, so
//! applying a delta copies only one chunk and the chunk list, however many routes there are.
//!
//! # Invariants
//!
//! - A [`RouteMap`] is immutable, and exactly one of its routes covers each key.
//! - A [`RouteDelta`] applies only to the version just before its own, and is refused if it leaves a gap or an overlap.
//! - No delta describes a change of keyspaces. That takes a whole map.

mod delta;
mod index;
mod map;
mod route;
#[cfg(test)]
pub(crate) mod strategies;
mod tiles;

pub use delta::{DeltaError, RouteDelta};
pub use map::{RouteMap, RouteMapError};
pub use route::{Route, RouteState};

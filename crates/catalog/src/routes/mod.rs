//! Routes, route maps and deltas between maps.
//!
//! A map stores its routes in chunks of a few hundred ([`tiles`]). Consecutive versions share all unchanged chunks, so
//! applying a delta copies only one chunk and the chunk list, however many routes there are.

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

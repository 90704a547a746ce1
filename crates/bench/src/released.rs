//! Names in release 0.2.

#[doc(hidden)]
pub use crate::{
    Anomalies as Flaws, Anomaly as Flaw, ClientStats as Seen, MoveOptions as MoveTerms, quantile as at_rank,
};

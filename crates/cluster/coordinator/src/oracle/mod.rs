//! The timestamp oracle: the single source of strictly increasing timestamps, on the leader of the default group.
//!
//! # Model
//!
//! The leader issues timestamps from memory, up to a *ceiling*: a physical time that it commits through the default
//! group's log and keeps about a second ahead. A new leader first commits a higher ceiling in its own term, and issues
//! strictly above the previous ceiling. No timestamp is therefore issued twice, whatever state the old leader lost.
//! (This is the scheme of Google Percolator's and TiKV's oracles, with the ceiling stored in Raft.) So that time does
//! not jump, the new leader waits until the previous ceiling is near. Before a leadership transfer, the leader lowers
//! the ceiling to the present, which saves that wait.
//!
//! Once the catalog has a *step*, the oracle issues its multiples, and delays requests that would use them up faster
//! than time passes. A caller that needs no revision asks for consecutive timestamps, which come from the same sequence
//! without a delay. Readers can share the newest timestamp instead of using one.
//!
//! # Invariants
//!
//! - The oracle issues a timestamp only after a proof of leadership that started after the request arrived.
//! - The physical part of an issued timestamp is at or below a ceiling applied in the issuer's own term.
//! - Time follows the wall clocks of a majority of the voters. If they go back, timestamps advance at half speed until
//!   they catch up. If the leader was paused with its clocks, it catches up before it issues.
//! - A caller gets timestamps only from a request that was sent after its call.
//!
//! [`OracleCore`] holds the logic and has no access to a clock, log or network. [`Oracle`] drives it. The rest of the
//! node requests timestamps through [`OracleClient`].

#[expect(clippy::disallowed_methods, reason = "I/O driver: sets deadlines and pauses between attempts")]
mod client;
#[expect(clippy::disallowed_methods, reason = "I/O driver: times the polls of the voters' clocks")]
mod clock;
mod core;
mod majority;
mod pacer;
mod pause;
#[expect(clippy::disallowed_methods, reason = "I/O driver: times renewals and paces requests")]
mod service;
mod timing;

pub use core::{CoreError, OracleCore};

pub use client::{OracleClient, OracleNetwork};
pub use clock::VoterClocks;
pub use service::{Oracle, OracleStats, Spacing};
pub use timing::OracleOptions;

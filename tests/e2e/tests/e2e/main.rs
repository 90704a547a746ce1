//! Tests on real processes, and the decoder tests. They share one binary to save link time.

#![allow(clippy::unwrap_used)]

mod admission;
mod bad_input;
mod bad_start;
mod bench_move;
mod catch_up;
mod cli;
mod compat;
mod connect;
mod corruption;
mod crashes;
mod decoders;
mod determinism;
mod disk_full;
mod drain;
mod examples;
mod interrupted_snapshot;
mod job_control;
mod job_requests;
mod jobs_bad_input;
mod large_responses;
mod linearizable;
mod membership;
mod move_crashes;
mod move_failovers;
mod move_scenarios;
mod move_shapes;
mod moves;
mod moves_serializable;
mod raised_limits;
mod readiness;
mod registered;
mod rejoin;
mod replicas;
mod routes;
mod serializable;
mod shell;
mod transactions;
mod transactions_bad_input;
mod txn_crashes;
mod txn_probes;
mod upgrade;

//! Runs the planner against a real catalog and simulated nodes.
#![allow(clippy::unwrap_used)]

mod balance;
mod comparison;
mod growth;
mod hazards;
mod leader_zones;
mod memory;
mod ranges;
mod replicas;
mod requests;
mod scale;
mod sizes;
mod together;
mod world;

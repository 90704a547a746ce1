//! An old cluster costs what a fresh one does.

mod garbage;
mod holds;
mod ranges;
mod steps;

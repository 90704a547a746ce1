//! Unmodified programs on the Redis port. `scripts/setup --tests` installs them, and `tests/e2e/programs` has their
//! scripts and expected results.

mod backlog;
mod caches;
mod consumer_groups;
mod leaving;
mod limiter;
mod sentinel;
mod suites;
mod tools;
mod workers;

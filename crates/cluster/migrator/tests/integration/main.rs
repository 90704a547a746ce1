//! Integration tests of `drover-migrator`.

#![allow(clippy::unwrap_used, clippy::print_stdout, reason = "test helpers may panic and print")]
#![allow(clippy::disallowed_methods, reason = "tests may read the clock")]

mod keyspaces;
mod moves;
mod slow_target;
mod support;

//! Process startup and shutdown: logging, panics, the open file limit, signals and draining.

mod drain;
mod logging;
mod panic;
mod rlimit;
mod shutdown;

pub use drain::{Event, Phase, step};
pub use logging::{LoggingError, init_logging};
pub use panic::abort_on_panic;
pub use rlimit::raise_open_files;
pub use shutdown::{Drain, Ended, Shutdown, ShutdownTrigger};

/// The exit status when a second signal terminates the process without draining.
pub const FORCED_EXIT_STATUS: i32 = 130;

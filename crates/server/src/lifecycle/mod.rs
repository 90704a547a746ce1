//! Process startup and shutdown: logging, panics, the open file limit, signals and draining.
//!
//! [`Shutdown`] waits for a stop request or a fatal error. After a request it runs the node's drain, which a timeout
//! or a second request cuts short, so stopping never waits for a peer or a client indefinitely. A panic aborts the
//! process instead, because a task that ended halfway may have left shared state inconsistent.

mod logging;
mod panic;
mod rlimit;
mod shutdown;
mod stderr;
mod warnings;

pub use logging::{LoggingError, start_logging};
pub use panic::abort_on_panic;
pub use rlimit::raise_open_files;
pub use shutdown::{Ended, Shutdown, ShutdownTrigger};
pub(crate) use stderr::dropped_log_lines;
pub use stderr::finish_log;
pub(crate) use warnings::recent_warnings;

/// The exit status when a second signal terminates the process without draining.
pub const FORCED_EXIT_STATUS: i32 = 130;

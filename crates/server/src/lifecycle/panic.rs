use std::backtrace::Backtrace;
use std::panic::PanicHookInfo;

use super::finish_log;

/// A task that was blocking while the runtime shut down panics with this at its next timer. The node has stopped by then,
/// and must exit with its own status and message.
const RUNTIME_ENDED: &str = "context was found, but it is being shutdown";

/// Installs a hook that logs a panic in any thread or task and aborts the process. Otherwise a node could keep serving
/// with a dead component, such as a group's Raft task. Aborting lets the other nodes take over.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|info| {
        if info.payload_as_str().is_some_and(|message| message.contains(RUNTIME_ENDED)) {
            return;
        }
        report(info);
        std::process::abort();
    }));
}

fn report(info: &PanicHookInfo<'_>) {
    let thread = std::thread::current();
    let thread = thread.name().unwrap_or("unnamed");
    let message = info.payload_as_str().unwrap_or("(no text)");
    let place = info.location().map_or_else(String::new, ToString::to_string);
    let backtrace = Backtrace::force_capture();
    if tracing::enabled!(tracing::Level::ERROR) {
        // The field is named `panic` because tracing uses `message` for the event text.
        tracing::error!(thread, place, panic = message, %backtrace, "panic: the process is aborted");
        finish_log(None);
    } else {
        finish_log(Some(&format!("panic in {thread} at {place}: {message}; the process is aborted\n{backtrace}")));
    }
}

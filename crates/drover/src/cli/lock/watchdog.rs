//! A second process that terminates the command's group if `drover lock` is killed. The kernel's parent-death signal
//! would reach only the command, and not its children.
//!
//! The watchdog is this program under another name. It reads a pipe: the grace period in milliseconds, the group's id,
//! and then the end of the file, which means that the writer has died.

use std::io::{self, PipeWriter, Read, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitCode, Stdio};
use std::time::Duration;

use rustix::process::{Pid, getpid};

use super::job::terminate;
use crate::cli::notice;

const NAME: &str = "drover-watchdog";

/// Kills the watchdog when dropped, except in a panic.
pub(super) struct Watchdog {
    process: Child,
    _pipe: PipeWriter,
}

impl Watchdog {
    /// Starts a watchdog for `command`, which must lead a process group.
    pub(super) fn start(command: &mut Command, grace: Duration) -> io::Result<Self> {
        let (reader, mut writer) = io::pipe()?;
        writer.write_all(&u64::try_from(grace.as_millis()).unwrap_or(u64::MAX).to_ne_bytes())?;
        // This path works even if an upgrade has replaced the program.
        let mut watchdog = Command::new("/proc/self/exe");
        let process = watchdog.arg0(NAME).stdin(reader).stdout(Stdio::null()).process_group(0).spawn()?;
        // The command reports its own id, so that it never runs unwatched.
        let mut pipe = writer.try_clone()?;
        // SAFETY: the closure makes async-signal-safe system calls, and neither allocates nor takes locks.
        unsafe { command.pre_exec(move || pipe.write_all(&getpid().as_raw_nonzero().get().to_ne_bytes())) };
        Ok(Self { process, _pipe: writer })
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        // A watchdog that has died may have been reaped as an orphan, and its id reused.
        if !std::thread::panicking() && matches!(self.process.try_wait(), Ok(None)) {
            let _ = self.process.kill().and_then(|()| self.process.wait());
        }
    }
}

/// Runs the watchdog if this process was started as one.
pub fn run_if_requested() -> Option<ExitCode> {
    (std::env::args_os().next()? == NAME).then(|| {
        let Some((group, grace)) = read_until_closed() else { return ExitCode::FAILURE };
        std::thread::scope(|scope| {
            // A blocked standard error must not delay the signals.
            scope.spawn(|| notice("error: drover was killed and its lock will expire; terminating the command"));
            terminate(group, grace);
        });
        ExitCode::SUCCESS
    })
}

/// Returns `None` if no command was started.
fn read_until_closed() -> Option<(Pid, Duration)> {
    let mut bytes = Vec::new();
    io::stdin().read_to_end(&mut bytes).ok()?;
    let (grace_ms, group) = bytes.split_first_chunk()?;
    // To `kill`, group 1 means every process.
    let group = Some(i32::from_ne_bytes(group.try_into().ok()?)).filter(|group| *group > 1)?;
    Some((Pid::from_raw(group)?, Duration::from_millis(u64::from_ne_bytes(*grace_ms))))
}

//! The command and its children, as one process group.

use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use anyhow::Context;
use rustix::io::Errno;
use rustix::process::{
    Pid, Signal, WaitOptions, getpid, kill_current_process_group, kill_process, kill_process_group,
    set_child_subreaper, set_parent_process_death_signal, test_kill_process_group, wait, waitpgid,
};
use rustix::termios::tcsetpgrp;
use tokio::signal::unix::{SignalKind, signal};

use super::signals::{Signals, set_ignored};
use super::tty::Tty;
use super::watchdog::Watchdog;
use crate::cli::{Exit, notice};

/// No event reports that a process group is empty, or that a running job has moved to the foreground.
const POLL: Duration = Duration::from_millis(20);
/// How long to wait for processes to disappear after SIGKILL.
const KILL_TIMEOUT: Duration = Duration::from_secs(1);

pub struct Job {
    /// The id of both the command and its group.
    group: Pid,
    grace: Duration,
    tty: Option<Tty>,
    /// Whether the command exited by itself, rather than by a signal.
    exited: bool,
    _watchdog: Watchdog,
}

/// How the command ended.
pub struct Ended {
    status: ExitStatus,
    /// Whether a Ctrl-C would have reached only the command.
    had_terminal: bool,
}

impl Job {
    /// Must be called on the main thread: the command gets SIGTERM when the thread that started it ends.
    pub fn start(mut command: Command, grace: Duration) -> anyhow::Result<Self> {
        // Orphans stay in the group until they are reaped, which the first process of a container may never do.
        set_child_subreaper(Some(getpid()))?;
        let watchdog =
            Watchdog::start(&mut command, grace).context("cannot start a watchdog; the command did not run")?;
        let mut tty = Tty::open();
        let takes_terminal = tty.as_mut().is_some_and(Tty::offer);
        // SAFETY: the closure makes async-signal-safe system calls, and neither allocates nor takes locks.
        unsafe {
            command.process_group(0).pre_exec(move || {
                // In case the watchdog is killed together with this process.
                set_parent_process_death_signal(Some(Signal::TERM))?;
                if takes_terminal {
                    tcsetpgrp(rustix::stdio::stdin(), getpid())?;
                }
                set_ignored(Signal::TTIN, false)?;
                set_ignored(Signal::TTOU, false)
            });
        }
        let child = command.spawn().with_context(|| format!("cannot run {}", command.get_program().display()))?;
        Ok(Self { group: Pid::from_child(&child), grace, tty, exited: false, _watchdog: watchdog })
    }

    /// Waits for the command to end, and forwards signals to its group.
    pub async fn wait(&mut self, signals: &mut Signals) -> anyhow::Result<Ended> {
        let mut children = signal(SignalKind::child())?;
        let mut needs_terminal = false;
        let mut interrupted = false;
        loop {
            while let Some((pid, status)) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED)? {
                let has_terminal = self.tty.as_ref().is_some_and(Tty::is_lent);
                match status.stopping_signal() {
                    _ if pid != self.group => {}
                    Some(libc::SIGTTIN | libc::SIGTTOU) => needs_terminal = true,
                    // An editor may suspend itself, and no shell would take the terminal from it.
                    Some(_) if has_terminal => send(self.group, Signal::CONT),
                    Some(_) => {}
                    None => {
                        self.exited = status.exited();
                        let status = ExitStatus::from_raw(status.as_raw());
                        return Ok(Ended { status, had_terminal: has_terminal && !interrupted });
                    }
                }
            }
            if needs_terminal && self.tty.as_mut().is_some_and(|tty| tty.lend(self.group)) {
                needs_terminal = false;
                send(self.group, Signal::CONT);
            }
            tokio::select! {
                _ = children.recv() => {}
                () = tokio::time::sleep(POLL), if needs_terminal => {}
                signal = signals.next() => {
                    interrupted |= signal == Signal::INT;
                    send(self.group, signal);
                    send(self.group, Signal::CONT);
                }
            }
        }
    }

    /// Blocks until what is left of the group has been terminated.
    pub fn stop(self) {
        terminate(self.group, self.grace);
        if !is_gone_within(self.group, KILL_TIMEOUT) {
            notice(&format!("warning: process group {} still exists after SIGKILL", self.group));
        }
        if let Some(tty) = self.tty.as_ref().filter(|_| !self.exited) {
            tty.restore_modes();
        }
    }
}

impl Ended {
    /// Returns the command's exit code. After SIGINT it ends this process the same way, because a shell stops its script
    /// only if it got the signal too and its child died of it.
    pub fn propagate(self) -> anyhow::Result<Exit> {
        if self.status.signal() == Some(libc::SIGINT) {
            set_ignored(Signal::INT, false)?;
            match self.had_terminal {
                true => kill_current_process_group(Signal::INT)?,
                false => kill_process(getpid(), Signal::INT)?,
            }
        }
        let code = self.status.code().or(self.status.signal().map(|signal| 128 + signal));
        Ok(Exit::Command(code.context("the command has no exit code")?.try_into()?))
    }
}

/// Sends SIGTERM to a group, and SIGKILL if it still exists after `grace`.
pub fn terminate(group: Pid, grace: Duration) {
    send(group, Signal::TERM);
    // A stopped process cannot handle a signal.
    send(group, Signal::CONT);
    if !is_gone_within(group, grace) {
        send(group, Signal::KILL);
    }
}

fn is_gone_within(group: Pid, timeout: Duration) -> bool {
    let began = Instant::now();
    loop {
        while let Ok(Some(_)) = waitpgid(group, WaitOptions::NOHANG) {}
        let is_gone = test_kill_process_group(group) == Err(Errno::SRCH);
        if is_gone || began.elapsed() >= timeout {
            return is_gone;
        }
        std::thread::sleep(POLL);
    }
}

fn send(group: Pid, signal: Signal) {
    match kill_process_group(group, signal) {
        Ok(()) | Err(Errno::SRCH) => {}
        Err(error) => notice(&format!("warning: cannot send signal {} to the command: {error}", signal.as_raw())),
    }
}

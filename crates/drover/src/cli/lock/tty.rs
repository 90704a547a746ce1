//! Lends the controlling terminal to the command, because only the foreground process group may read it.

use std::fs::File;

use rustix::process::{Pid, getpgrp};
use rustix::stdio::{stdin, stdout};
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetpgrp, tcsetattr, tcsetpgrp};

/// Takes the terminal back when dropped, which needs SIGTTOU to be ignored. Calls fail only after a hangup, when there
/// is nothing left to lend or restore.
pub struct Tty {
    file: File,
    /// The modes that the terminal had when it was lent.
    lent: Option<Termios>,
}

impl Tty {
    /// Returns `None` if the process has no terminal.
    pub fn open() -> Option<Self> {
        File::open("/dev/tty").ok().map(|file| Self { file, lent: None })
    }

    pub fn is_lent(&self) -> bool {
        self.lent.is_some()
    }

    /// Returns whether the command may take the terminal as it starts. In a pipeline it may not, because a pager might
    /// need it.
    pub fn offer(&mut self) -> bool {
        if [stdin(), stdout()].into_iter().all(|stream| tcgetpgrp(stream) == Ok(getpgrp())) {
            self.lent = tcgetattr(&self.file).ok();
        }
        self.is_lent()
    }

    /// Moves `group` to the foreground if this process is there. Returns whether `group` now has the terminal.
    pub fn lend(&mut self, group: Pid) -> bool {
        if tcgetpgrp(&self.file) == Ok(getpgrp()) && tcsetpgrp(&self.file, group).is_ok() {
            self.lent = tcgetattr(&self.file).ok();
        }
        tcgetpgrp(&self.file) == Ok(group)
    }

    /// Undoes the changes of a command that was killed, such as raw mode.
    pub fn restore_modes(&self) {
        if let Some(modes) = &self.lent {
            let _ = tcsetattr(&self.file, OptionalActions::Now, modes);
        }
    }
}

impl Drop for Tty {
    fn drop(&mut self) {
        if self.is_lent() {
            let _ = tcsetpgrp(&self.file, getpgrp());
        }
    }
}

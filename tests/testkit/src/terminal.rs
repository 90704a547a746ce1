//! Drives a program through a pseudo-terminal.
//!
//! Ctrl-C raises a signal and line editing works, as they do for a user. Tests see the output without colours and
//! cursor movements.

use std::fs::File;
use std::io::{self, Read, Write};
use std::os::fd::OwnedFd;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, ExitStatus};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use rustix::fs::{Mode, OFlags};
use rustix::process::{Signal, ioctl_tiocsctty, set_parent_process_death_signal, setsid};
use rustix::pty::{OpenptFlags, grantpt, openpt, ptsname, unlockpt};
use rustix::termios::{Winsize, tcsetwinsize};

/// Ctrl-C.
pub const CTRL_C: &str = "\x03";
/// Ctrl-D.
pub const CTRL_D: &str = "\x04";
/// Enter.
pub const ENTER: &str = "\r";
/// Tab.
pub const TAB: &str = "\t";

/// The expected text did not appear.
#[derive(Debug, thiserror::Error)]
#[error("waited {waited:?} for {wanted:?} to appear on the terminal; output since the last match: {seen:?}")]
pub struct NotSeen {
    wanted: String,
    waited: Duration,
    seen: String,
}

/// The program's output so far.
#[derive(Debug, Default)]
struct Screen {
    bytes: Vec<u8>,
    closed: bool,
}

type Shared = Arc<(Mutex<Screen>, Condvar)>;

/// A running program and its terminal.
#[derive(Debug)]
pub struct Terminal {
    child: Child,
    keyboard: File,
    screen: Shared,
    /// Bytes of text consumed by earlier matches.
    read: usize,
}

impl Terminal {
    /// Starts a program on a terminal of 40 lines by 200 columns. The program is killed when the calling thread exits.
    ///
    /// # Errors
    /// If the terminal cannot be opened or the program cannot be started.
    pub fn start(mut command: Command) -> io::Result<Self> {
        let master = openpt(OpenptFlags::RDWR | OpenptFlags::NOCTTY | OpenptFlags::CLOEXEC)?;
        grantpt(&master)?;
        unlockpt(&master)?;
        let path = ptsname(&master, Vec::new())?;
        let slave: OwnedFd = rustix::fs::open(&path, OFlags::RDWR | OFlags::NOCTTY | OFlags::CLOEXEC, Mode::empty())?;
        tcsetwinsize(&slave, Winsize { ws_row: 40, ws_col: 200, ws_xpixel: 0, ws_ypixel: 0 })?;
        command.stdin(slave.try_clone()?).stdout(slave.try_clone()?).stderr(slave).env("TERM", "xterm");
        // SAFETY: the closure runs between fork and exec and makes system calls that are async-signal-safe; it neither
        // allocates nor takes locks.
        unsafe {
            command.pre_exec(|| {
                set_parent_process_death_signal(Some(Signal::KILL))?;
                setsid()?;
                // A shell's background jobs ignore these signals, and their children would inherit that.
                for signal in [libc::SIGINT, libc::SIGQUIT] {
                    if libc::signal(signal, libc::SIG_DFL) == libc::SIG_ERR {
                        return Err(io::Error::last_os_error());
                    }
                }
                Ok(ioctl_tiocsctty(rustix::stdio::stdin())?)
            });
        }
        let child = command.spawn()?;
        // Close our handles to the slave side, so that reads end when the program exits.
        drop(command);
        let screen = Shared::default();
        let keyboard = File::from(master);
        let reader = keyboard.try_clone()?;
        let shared = screen.clone();
        std::thread::spawn(move || read_all(reader, &shared));
        Ok(Self { child, keyboard, screen, read: 0 })
    }

    /// Presses keys.
    ///
    /// # Errors
    /// If the terminal is gone.
    pub fn press(&mut self, keys: &str) -> io::Result<()> {
        self.keyboard.write_all(keys.as_bytes())
    }

    /// Waits until `wanted` appears after the previous match. Returns the new text up to and including it.
    ///
    /// # Errors
    /// If `timeout` expires or the program exits first.
    pub fn wait_for(&mut self, wanted: &str, timeout: Duration) -> Result<String, NotSeen> {
        let deadline = Instant::now() + timeout;
        let (lock, changed) = &*self.screen;
        let mut screen = lock_screen(lock);
        loop {
            let text = text_of(&screen.bytes);
            let unread = &text[self.read..];
            if let Some(at) = unread.find(wanted) {
                let seen = unread[..at + wanted.len()].to_owned();
                self.read += seen.len();
                return Ok(seen);
            }
            let left = deadline.saturating_duration_since(Instant::now());
            if screen.closed || left.is_zero() {
                return Err(NotSeen { wanted: wanted.to_owned(), waited: timeout, seen: unread.to_owned() });
            }
            screen = changed.wait_timeout(screen, left).unwrap_or_else(PoisonError::into_inner).0;
        }
    }

    /// Waits until the program exits. Returns its status and the output after the last match.
    ///
    /// # Errors
    /// If waiting for the process fails.
    pub fn end(mut self) -> io::Result<(ExitStatus, String)> {
        let status = self.child.wait()?;
        let (lock, changed) = &*self.screen;
        let screen = changed.wait_while(lock_screen(lock), |screen| !screen.closed);
        let screen = screen.unwrap_or_else(PoisonError::into_inner);
        Ok((status, text_of(&screen.bytes)[self.read..].to_owned()))
    }
}

impl Drop for Terminal {
    fn drop(&mut self) {
        // The program may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn lock_screen(screen: &Mutex<Screen>) -> MutexGuard<'_, Screen> {
    screen.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Reads until the slave side is closed, which the kernel reports as an error.
fn read_all(mut source: File, screen: &(Mutex<Screen>, Condvar)) {
    let mut buffer = [0; 4096];
    loop {
        let read = source.read(&mut buffer).unwrap_or(0);
        let mut held = lock_screen(&screen.0);
        held.bytes.extend_from_slice(&buffer[..read]);
        held.closed = read == 0;
        screen.1.notify_all();
        if read == 0 {
            return;
        }
    }
}

/// Strips escape sequences and carriage returns from terminal output, up to the last complete character or sequence.
/// More input only ever appends to the result.
fn text_of(bytes: &[u8]) -> String {
    let mut text = Vec::new();
    let mut rest = bytes;
    while let Some((first, tail)) = rest.split_first() {
        rest = match first {
            0x1b => match end_of_sequence(tail) {
                Some(length) => &tail[length..],
                None => break,
            },
            b'\r' => tail,
            _ => {
                text.push(*first);
                tail
            }
        };
    }
    match String::from_utf8(text) {
        Ok(text) => text,
        Err(error) => {
            let whole = error.utf8_error().valid_up_to();
            let mut text = error.into_bytes();
            // Drop a trailing partial character. Binary output is not supported.
            text.truncate(whole);
            String::from_utf8(text).unwrap_or_default()
        }
    }
}

/// Returns the length of the sequence that follows an escape byte, or `None` if it is incomplete.
fn end_of_sequence(tail: &[u8]) -> Option<usize> {
    match tail.first()? {
        b'[' => tail.iter().skip(1).position(|byte| (0x40..=0x7e).contains(byte)).map(|at| at + 2),
        _ => Some(1),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_secs(60);

    #[test]
    fn text_omits_escape_sequences_and_never_shrinks() {
        let written = "\x1b[?2004h\rdrover…> \x1b[J\x1b[1;32mgreen\x1b[m\x1b=\r\nend".as_bytes();
        assert_eq!(text_of(written), "drover…> green\nend");
        for length in 0..written.len() {
            assert!("drover…> green\nend".starts_with(&text_of(&written[..length])), "{length}");
        }
    }

    #[test]
    fn input_reaches_the_program_and_ctrl_c_is_a_signal() {
        let mut terminal = Terminal::start(Command::new("cat")).unwrap();
        terminal.press("hello\r").unwrap();
        // The terminal echoes the line, and then `cat` prints it.
        assert_eq!(terminal.wait_for("hello\nhello\n", TIMEOUT).unwrap(), "hello\nhello\n");
        terminal.press(CTRL_D).unwrap();
        assert!(terminal.end().unwrap().0.success());
        let mut terminal = Terminal::start(Command::new("cat")).unwrap();
        terminal.press("x\r").unwrap();
        terminal.wait_for("x\nx\n", TIMEOUT).unwrap();
        terminal.press(CTRL_C).unwrap();
        let (status, _) = terminal.end().unwrap();
        assert_eq!(std::os::unix::process::ExitStatusExt::signal(&status), Some(2));
        let mut terminal = Terminal::start(Command::new("true")).unwrap();
        assert!(terminal.wait_for("nothing", TIMEOUT).unwrap_err().to_string().contains("nothing"));
    }
}

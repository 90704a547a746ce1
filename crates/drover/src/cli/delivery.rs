//! Finds out when printed lines have left this process's care, so that `drover feed read` acknowledges no others.
//!
//! A pipe accepts 64 KiB that its reader may never see, and a reader with a buffer takes all of that at once. So a pipe
//! gets one line at a time, each after the reader has taken the previous one. A reader that fails has then taken only the
//! lines that it asked for.

use std::io;
use std::os::fd::BorrowedFd;
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{FileType, fdatasync, fstat};
use rustix::io::{ioctl_fionread, retry_on_intr};

use super::output::Output;

/// How long to poll a pipe without sleeping. A reader that waits for a line takes it sooner.
const SPIN: Duration = Duration::from_micros(200);
/// The longest sleep between two polls.
const MAX_PAUSE: Duration = Duration::from_millis(20);

/// Where an [`Output`] leads.
pub enum Delivery<'a> {
    Pipe(BorrowedFd<'a>),
    File(BorrowedFd<'a>),
    /// A terminal or a socket, or any output whose lines need no confirmation.
    Unconfirmed,
}

impl<'a> Delivery<'a> {
    pub fn to(descriptor: BorrowedFd<'a>) -> io::Result<Self> {
        Ok(match FileType::from_raw_mode(fstat(descriptor)?.st_mode) {
            FileType::Fifo => Self::Pipe(descriptor),
            FileType::RegularFile => Self::File(descriptor),
            _ => Self::Unconfirmed,
        })
    }

    /// Call this after each line. It blocks until the reader of a pipe has taken the line.
    ///
    /// # Errors
    /// A broken pipe if the reader has exited without it.
    pub fn end_line(&self, output: &mut Output) -> io::Result<()> {
        let Self::Pipe(pipe) = self else { return Ok(()) };
        output.flush()?;
        wait_until_empty(*pipe)
    }

    /// Call this before acknowledging the lines so far. It flushes them, and syncs a file.
    pub fn end_batch(&self, output: &mut Output) -> io::Result<()> {
        output.flush()?;
        if let Self::File(file) = self {
            fdatasync(file)?;
        }
        Ok(())
    }
}

/// No event reports that a pipe is empty, so this polls, at intervals that grow with the wait.
fn wait_until_empty(pipe: BorrowedFd<'_>) -> io::Result<()> {
    let began = Instant::now();
    let mut has_reader = true;
    // Count the bytes once more after the reader has gone. It may have taken the line first.
    while ioctl_fionread(pipe)? > 0 {
        if !has_reader {
            return Err(io::ErrorKind::BrokenPipe.into());
        }
        let waited = began.elapsed();
        let pause = if waited < SPIN { Duration::ZERO } else { MAX_PAUSE.min(waited / 8) };
        let pause = Timespec::try_from(pause).expect("the pause is short");
        std::thread::yield_now();
        // The reader's exit is reported without being requested.
        let mut descriptors = [PollFd::from_borrowed_fd(pipe, PollFlags::empty())];
        has_reader = retry_on_intr(|| poll(&mut descriptors, Some(&pause)))? == 0;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::os::fd::AsFd;

    use super::*;

    #[test]
    fn a_buffering_reader_gets_one_line_at_a_time_and_only_those_are_confirmed() {
        let (mut reader, writer) = io::pipe().unwrap();
        let reading = std::thread::spawn(move || {
            let mut buffer = [0; 1 << 16];
            [(); 2].map(|()| reader.read(&mut buffer).unwrap())
        });
        let mut output = Output::to(writer.try_clone().unwrap());
        let delivery = Delivery::to(writer.as_fd()).unwrap();
        let mut print = || output.line("line").and_then(|()| delivery.end_line(&mut output));
        print().unwrap();
        print().unwrap();
        assert_eq!(print().unwrap_err().kind(), io::ErrorKind::BrokenPipe);
        assert_eq!(reading.join().unwrap(), ["line\n".len(); 2]);
    }
}

//! `watch status`: polls the cluster status.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use drover_client::{Client, Error};
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::super::exit::{Exit, exit_for};
use super::super::failure::{Syntax, report_error};
use super::super::output::Output;
use super::super::{Global, health, status};
use super::interrupt::{Interrupted, Interrupts};

/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Options of `watch status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watch {
    /// Interval between polls.
    pub every: Duration,
    /// Number of polls after which to stop.
    pub times: Option<u64>,
    /// An interactive watch stops on Enter or Ctrl-C, and continues after a failed poll.
    pub interactive: bool,
}

/// Why a wait ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Woken {
    Time,
    Enter,
    Interrupt,
}

impl Watch {
    /// Shows the status until the user stops the watch or the poll count is reached.
    ///
    /// # Errors
    /// In a script, if a poll fails or a signal arrives.
    pub async fn run(
        self,
        client: &Client,
        global: &Global,
        output: &mut Output,
        interrupts: &mut Interrupts,
    ) -> anyhow::Result<Exit> {
        let mut polls = 0;
        loop {
            polls += 1;
            let mut woken = tokio::select! {
                biased;
                seen = health::fetch(client) => { self.show(global, output, polls, seen)?; Woken::Time }
                () = interrupts.next() => Woken::Interrupt,
                () = enter(self.interactive) => Woken::Enter,
            };
            if woken == Woken::Time {
                if self.times.is_some_and(|times| polls >= times) {
                    return Ok(Exit::Done);
                }
                woken = tokio::select! {
                    () = tokio::time::sleep(self.every) => Woken::Time,
                    () = interrupts.next() => Woken::Interrupt,
                    () = enter(self.interactive) => Woken::Enter,
                };
            }
            match woken {
                Woken::Time => {}
                Woken::Interrupt if !self.interactive => return Err(Interrupted.into()),
                Woken::Enter | Woken::Interrupt => return Ok(Exit::Done),
            }
        }
    }

    fn show(
        self,
        global: &Global,
        output: &mut Output,
        polls: u64,
        seen: Result<health::Report, Error>,
    ) -> anyhow::Result<()> {
        let clears = self.interactive && !global.json && std::io::stdout().is_terminal();
        if clears {
            // `Output` would escape this sequence.
            output.flush()?;
            std::io::stdout().write_all(CLEAR.as_bytes())?;
            output.line(&format!("poll {polls}{}; press Enter or Ctrl-C to stop", self.pace()))?;
        } else if polls > 1 && !global.json {
            output.line("")?;
        }
        match seen {
            Ok(seen) => status::show(global.json, output, &seen)?,
            Err(error) if self.interactive => {
                let error = error.into();
                report_error(global, Syntax::Shell(global.notation()), output, &error, exit_for(&error))?;
            }
            Err(error) => return Err(error.into()),
        }
        Ok(output.flush()?)
    }

    fn pace(self) -> String {
        let every = humantime::format_duration(self.every);
        self.times.map_or_else(|| format!(", every {every}"), |times| format!(" of {times}, every {every}"))
    }
}

/// How often to check for Enter.
const POLL: Duration = Duration::from_millis(50);

/// Waits for Enter and consumes the line. Never completes in a script. Polls standard input, because a blocking read
/// cannot be cancelled and would consume input meant for the next prompt.
async fn enter(interactive: bool) {
    if !interactive {
        return std::future::pending().await;
    }
    let stdin = std::io::stdin();
    loop {
        let mut typed = [PollFd::new(&stdin, PollFlags::IN)];
        if poll(&mut typed, Some(&Timespec::default())).is_ok_and(|ready| ready > 0) {
            // Input is ready, so this read does not block. Discard the data.
            let _ = rustix::io::read(&stdin, &mut [0; 4096]);
            return;
        }
        tokio::time::sleep(POLL).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_header_shows_the_interval_and_poll_count() {
        let watch = Watch { every: Duration::from_millis(1_500), times: None, interactive: true };
        assert_eq!(watch.pace(), ", every 1s 500ms");
        assert_eq!(Watch { times: Some(3), ..watch }.pace(), " of 3, every 1s 500ms");
    }
}

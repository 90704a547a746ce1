//! `watch status`: polls the cluster status.

use std::io::{IsTerminal, Write};
use std::time::Duration;

use drover_client::Error;
use rustix::event::{PollFd, PollFlags, Timespec, poll};

use super::session::Session;
use crate::cli::exit::exit_for;
use crate::cli::failure::{Syntax, report_error};
use crate::cli::interrupt::Interrupted;
use crate::cli::notation::parse_duration;
use crate::cli::{Exit, Global, Output, health, status};

/// Moves the cursor to the top left and clears the screen.
const CLEAR: &str = "\x1b[H\x1b[2J";

/// Options of `watch status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::Args)]
pub struct Polling {
    /// Interval between polls
    #[arg(long, default_value = "2s", value_parser = parse_duration, value_name = "DURATION")]
    pub every: Duration,
    /// Stop after this many polls
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..), value_name = "N")]
    pub times: Option<u64>,
}

impl Session {
    /// Shows the status until the poll count is reached. An interactive watch stops on Enter or Ctrl-C, and continues
    /// after a failed poll.
    ///
    /// # Errors
    /// In a script, if a poll fails or a signal arrives.
    pub(super) async fn watch_status(&mut self, polling: Polling, output: &mut Output) -> anyhow::Result<Exit> {
        let polls = async {
            for number in 1..=polling.times.unwrap_or(u64::MAX) {
                if number > 1 {
                    tokio::time::sleep(polling.every).await;
                }
                polling.show(&self.global, self.interactive, output, number, health::fetch(&self.client).await)?;
            }
            Ok(Exit::Done)
        };
        tokio::select! {
            biased;
            done = polls => done,
            () = self.interrupts.next() => if self.interactive { Ok(Exit::Done) } else { Err(Interrupted.into()) },
            () = enter(), if self.interactive => Ok(Exit::Done),
        }
    }
}

impl Polling {
    fn show(
        self,
        global: &Global,
        interactive: bool,
        output: &mut Output,
        polls: u64,
        seen: Result<health::Report, Error>,
    ) -> anyhow::Result<()> {
        let clears = interactive && !global.json && std::io::stdout().is_terminal();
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
            Err(error) if interactive => {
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

/// Waits for Enter and consumes the line. Polls standard input, because a blocking read cannot be cancelled and would
/// consume input meant for the next prompt.
async fn enter() {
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
        let watch = Polling { every: Duration::from_millis(1_500), times: None };
        assert_eq!(watch.pace(), ", every 1s 500ms");
        assert_eq!(Polling { times: Some(3), ..watch }.pace(), " of 3, every 1s 500ms");
    }
}

//! Asks the user to confirm a change at the terminal.

use std::io::{IsTerminal, Write};

use super::{Exit, notice};

pub fn can_ask() -> bool {
    std::io::stdin().is_terminal() && std::io::stderr().is_terminal()
}

/// Prints `preview` and asks whether to continue. Returns an exit code if the user declines.
pub async fn ask(preview: Vec<String>) -> anyhow::Result<Option<Exit>> {
    preview.iter().for_each(|line| notice(line));
    write!(std::io::stderr(), "Continue? [y/N] ")?;
    let answer = tokio::task::spawn_blocking(|| std::io::stdin().lines().next()).await?.transpose()?;
    if answer.is_some_and(|answer| matches!(answer.trim().to_lowercase().as_str(), "y" | "yes")) {
        return Ok(None);
    }
    notice("nothing was changed");
    Ok(Some(Exit::No))
}

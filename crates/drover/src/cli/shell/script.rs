//! Reads script lines from standard input.

use std::io::BufRead;

use anyhow::Context as _;
use encoding_rs::UTF_8;
use tokio::sync::mpsc;

/// A line reader with its own thread, so that reads never block the runtime.
pub struct Script {
    lines: mpsc::Receiver<std::io::Result<Vec<u8>>>,
    /// The 1-based number of the last line returned.
    pub number: u64,
}

impl Script {
    /// Starts the reader thread, which exits at the end of the input or with the process.
    pub fn read(source: impl BufRead + Send + 'static) -> Self {
        let (sender, lines) = mpsc::channel(1);
        std::thread::spawn(move || {
            for line in source.split(b'\n') {
                if sender.blocking_send(line).is_err() {
                    return;
                }
            }
        });
        Self { lines, number: 0 }
    }

    /// Returns the next line, or `None` at the end of the input.
    ///
    /// # Errors
    /// If the line cannot be read or is not UTF-8.
    pub async fn next(&mut self) -> anyhow::Result<Option<String>> {
        let Some(line) = self.lines.recv().await else { return Ok(None) };
        self.number += 1;
        let bytes = line.context("cannot read standard input")?;
        let (line, is_malformed) = UTF_8.decode_with_bom_removal(&bytes);
        anyhow::ensure!(!is_malformed, "it is not UTF-8; write other bytes as \\xNN");
        Ok(Some(line.into_owned()))
    }
}

#[cfg(test)]
mod tests {
    use std::io::Cursor;

    use super::*;

    #[tokio::test]
    async fn lines_come_in_order_with_their_numbers() {
        let mut script = Script::read(Cursor::new(b"get a\n\nlast".to_vec()));
        for (number, line) in (1..).zip(["get a", "", "last"]) {
            assert_eq!(script.next().await.unwrap().as_deref(), Some(line));
            assert_eq!(script.number, number);
        }
        assert_eq!(script.next().await.unwrap(), None);
        let mut script = Script::read(Cursor::new(b"get \xff\n".to_vec()));
        assert!(format!("{:#}", script.next().await.unwrap_err()).contains("not UTF-8"));
    }
}

//! Buffered output to standard output or a file. A terminal gets no control characters except newline and tab.

use std::io::{self, BufWriter, IsTerminal, Write};

use comfy_table::presets::NOTHING;
use comfy_table::{ContentArrangement, Table};
use drover_types::{escape, escape_controls, escape_json_controls, is_control};
use serde::Serialize;

use super::terminal::{Escaping, readable};

/// The destination of a command's results. Methods return the sink's errors, including a broken pipe.
pub struct Output {
    sink: BufWriter<Box<dyn Write + Send>>,
    terminal: bool,
}

impl Output {
    /// Writes to standard output.
    pub fn stdout() -> Self {
        Self::file(io::stdout())
    }

    /// Writes to a file, which may be a terminal.
    pub fn file(file: impl Write + IsTerminal + Send + 'static) -> Self {
        if file.is_terminal() { Self::terminal(file) } else { Self::to(file) }
    }

    fn terminal(sink: impl Write + Send + 'static) -> Self {
        Self { terminal: true, ..Self::to(Escaping::new(sink)) }
    }

    /// Writes to `sink`, which is never treated as a terminal.
    pub fn to(sink: impl Write + Send + 'static) -> Self {
        Self { sink: BufWriter::with_capacity(1 << 16, Box::new(sink)), terminal: false }
    }

    /// Writes one line of text, whose fields may be separated by tabs.
    pub fn line(&mut self, text: &str) -> io::Result<()> {
        match self.terminal {
            true => writeln!(self.sink, "{}", readable(&escape_controls(text, &['\t']))),
            false => writeln!(self.sink, "{text}"),
        }
    }

    /// Writes each item as one line.
    pub fn lines(&mut self, lines: impl IntoIterator<Item = impl AsRef<str>>) -> io::Result<()> {
        lines.into_iter().try_for_each(|line| self.line(line.as_ref()))
    }

    /// Writes a value as raw bytes. On a terminal, escapes unprintable values and appends a newline.
    pub fn value(&mut self, raw: &[u8]) -> io::Result<()> {
        if !self.terminal {
            return self.sink.write_all(raw);
        }
        match std::str::from_utf8(raw) {
            Ok(text) if !text.chars().any(|c| is_control(c) && c != '\n' && c != '\t') => writeln!(self.sink, "{text}"),
            _ => self.line(&escape(raw)),
        }
    }

    /// Like [`Output::value`], but always appends a newline.
    pub fn value_line(&mut self, raw: &[u8]) -> io::Result<()> {
        self.value(raw)?;
        if self.terminal { Ok(()) } else { self.line("") }
    }

    /// Writes one line of JSON.
    pub fn json(&mut self, value: &impl Serialize) -> io::Result<()> {
        if self.terminal {
            return writeln!(self.sink, "{}", escape_json_controls(&serde_json::to_string(value)?));
        }
        serde_json::to_writer(&mut self.sink, value)?;
        self.sink.write_all(b"\n")
    }

    /// Writes a table with a header row. Cells are escaped in a pipe too, so that none can forge a row.
    pub fn table(&mut self, head: &[&str], rows: Vec<Vec<String>>) -> io::Result<()> {
        let mut table = Table::new();
        table.load_style(NOTHING).set_content_arrangement(ContentArrangement::Disabled);
        table.set_header(head.to_vec());
        let cell = |text: String| match escape_controls(&text, &[]) {
            text if self.terminal => readable(&text),
            text => text.into_owned(),
        };
        table.add_rows(rows.into_iter().map(|row| row.into_iter().map(cell)));
        table.to_string().lines().try_for_each(|line| self.line(line.trim_end()))
    }

    /// Flushes the buffer.
    pub fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

/// A table cell with a value, or with `mark` if there is none.
pub fn or_mark(mark: &str, value: Option<impl ToString>) -> String {
    value.map_or_else(|| mark.to_owned(), |value| value.to_string())
}

/// Writes raw bytes, except to a terminal.
impl Write for Output {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.sink.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.flush()
    }
}

#[cfg(test)]
pub mod tests {
    use std::sync::{Arc, Mutex};

    use super::*;

    /// Captures output for tests.
    #[derive(Clone, Default)]
    pub struct Captured(Arc<Mutex<Vec<u8>>>);

    impl Captured {
        pub fn bytes(&self) -> Vec<u8> {
            self.0.lock().unwrap().clone()
        }
    }

    impl Write for Captured {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().unwrap().extend_from_slice(bytes);
            Ok(bytes.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Returns what `print` writes to a pipe.
    pub fn printed<E: std::fmt::Debug>(print: impl FnOnce(&mut Output) -> Result<(), E>) -> String {
        let captured = Captured::default();
        let mut output = Output::to(captured.clone());
        print(&mut output).unwrap();
        output.flush().unwrap();
        String::from_utf8(captured.bytes()).unwrap()
    }

    fn shown(terminal: bool, raw: &[u8]) -> Vec<u8> {
        let captured = Captured::default();
        let mut output = if terminal { Output::terminal(captured.clone()) } else { Output::to(captured.clone()) };
        output.value(raw).unwrap();
        output.flush().unwrap();
        captured.bytes()
    }

    #[test]
    fn a_value_is_raw_unless_it_goes_to_a_terminal() {
        for raw in [&b"plain"[..], b"", b"\x1b[2J", b"\xff\0\n"] {
            assert_eq!(shown(false, raw), raw);
        }
        assert_eq!(shown(true, "grüße\tan\nalle".as_bytes()), "grüße\tan\nalle\n".as_bytes());
        assert_eq!(shown(true, b"\x1b[2J"), b"\\x1b[2J\n");
        assert_eq!(shown(true, b"\xff"), b"\\xff\n");
    }

    #[test]
    fn a_table_has_aligned_columns_and_no_trailing_blanks() {
        let rows = vec![vec!["1".to_owned(), "leader".to_owned()], vec!["200".to_owned(), String::new()]];
        assert_eq!(printed(|output| output.table(&["group", "role"], rows)), " group  role\n 1      leader\n 200\n");
    }
}

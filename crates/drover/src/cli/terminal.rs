//! What text looks like on a terminal: printable characters as themselves, and everything else as escapes.

use std::io::{self, Write};

use drover_types::{escape, escape_controls, is_control};

/// Escapes invalid UTF-8, and control characters other than newline and tab, whatever writes them.
pub struct Escaping<W> {
    sink: W,
    /// What may be the start of a character that the next write completes.
    pending: Vec<u8>,
}

impl<W> Escaping<W> {
    pub fn new(sink: W) -> Self {
        Self { sink, pending: Vec::new() }
    }
}

impl<W: Write> Write for Escaping<W> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let all = [&std::mem::take(&mut self.pending), bytes].concat();
        for chunk in all.utf8_chunks() {
            write!(self.sink, "{}{}", escape(&self.pending), escape_controls(chunk.valid(), &['\n', '\t']))?;
            self.pending = chunk.invalid().to_vec();
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.sink.write_all(escape(&std::mem::take(&mut self.pending)).as_bytes())?;
        self.sink.flush()
    }
}

/// Replaces the `\xNN` escapes of visible non-ASCII characters with those characters. The result denotes the same bytes.
/// Working on text also covers the keys in messages from a server.
pub fn readable(mut text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    while let Some(at) = text.find('\\') {
        out.push_str(&text[..at]);
        text = &text[at..];
        if let Some(c) = escaped_char(text).filter(|c| !c.is_ascii() && is_visible(*c)) {
            out.push(c);
            text = &text[4 * c.len_utf8()..];
        } else {
            let (backslashes, rest) = text.split_at(if text.starts_with(r"\\") { 2 } else { 1 });
            out.push_str(backslashes);
            text = rest;
        }
    }
    out + text
}

/// The character whose escaped bytes start `text`.
fn escaped_char(text: &str) -> Option<char> {
    let byte = |n: usize| u8::from_str_radix(text.get(4 * n..4 * n + 4)?.strip_prefix(r"\x")?, 16).ok();
    let bytes: Vec<u8> = (0..4).map_while(byte).collect();
    bytes.utf8_chunks().next()?.valid().chars().next()
}

/// Unusual spaces and zero-width characters would make different keys look the same.
fn is_visible(c: char) -> bool {
    let is_hidden = matches!(c, '\u{ad}' | '\u{200b}' | '\u{2060}'..='\u{206f}' | '\u{feff}' | '\u{e0000}'..);
    !(is_control(c) || c.is_whitespace() || is_hidden)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_visible_characters_lose_their_escapes() {
        for text in ["grüße 世界 🐑", "price €5", "हिन्दी", "น้ำ"] {
            assert_eq!(readable(&escape(text.as_bytes())), text);
        }
        for kept in [r"\x1b", r"\xc2\x9b", r"\xe2\x80\xae", r"\xef\xbb\xbf", r"\xc3", r"\\xc3\xa9", r"\x2d", r"\xé\"] {
            assert_eq!(readable(kept), kept);
        }
    }

    fn written(raw: &[u8], chunk: usize) -> String {
        let mut terminal = Escaping::new(Vec::new());
        raw.chunks(chunk).for_each(|bytes| terminal.write_all(bytes).unwrap());
        terminal.flush().unwrap();
        String::from_utf8(terminal.sink).unwrap()
    }

    proptest! {
        #[test]
        fn readable_text_denotes_the_same_bytes(text: String, bytes: Vec<u8>) {
            let raw = [text.as_bytes(), &bytes].concat();
            let shown = readable(&escape(&raw));
            prop_assert!(!shown.contains(is_control));
            prop_assert_eq!(drover_types::unescape(&shown).unwrap(), raw);
            prop_assert!(readable(&text).len() <= text.len());
        }

        #[test]
        fn no_division_into_writes_lets_a_control_through(text: String, bytes: Vec<u8>, chunk in 1..5usize) {
            let raw = [text.as_bytes(), "\u{9b}\u{202e}".as_bytes(), &bytes].concat();
            let shown = written(&raw, chunk);
            prop_assert!(!shown.replace(['\n', '\t'], "").contains(is_control));
            prop_assert_eq!(shown, written(&raw, raw.len()));
        }
    }
}

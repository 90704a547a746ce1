//! Splits a line into words, and quotes bytes as a word.
//!
//! Whitespace separates words, except inside `"` or `'` quotes. `\"`, `\'` and `\ ` yield their second character. Every
//! other backslash is left for [`Notation`] to decode, even inside quotes.
//!
//! A valid JSON object or array outside quotes is one word, and keeps its quotes, spaces and backslashes.

use serde::de::IgnoredAny;

use crate::cli::{Notation, UsageError};

/// A word and its byte offset in the line, including any opening quote.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Word {
    start: usize,
    text: String,
}

/// A line up to the cursor, for completion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Typed {
    /// The completed words, each followed by whitespace.
    pub done: Vec<String>,
    /// Byte offset of the last word, or the line's length if it ends in a separator.
    pub start: usize,
    /// The last word so far.
    pub last: String,
}

/// Splits a complete line.
///
/// # Errors
/// If a quote is not closed.
pub fn split(line: &str) -> Result<Vec<String>, UsageError> {
    finish(lex(line, true))
}

/// Like [`split`], but a backslash is an ordinary character.
pub fn split_literally(line: &str) -> Result<Vec<String>, UsageError> {
    finish(lex(line, false))
}

fn finish(Lexed { words, quote, .. }: Lexed) -> Result<Vec<String>, UsageError> {
    match quote {
        None => Ok(words.into_iter().map(|word| word.text).collect()),
        Some(quote) => Err(UsageError(format!("a {quote} is not closed; write \\{quote} for a literal quote"))),
    }
}

/// A warning if a word looks like JSON but is not, so that splitting removes its quotes.
pub fn warning(line: &str) -> Option<&'static str> {
    lex(line, true).has_broken_json.then_some(
        "a word that starts with { or [ is not valid JSON, so its quotes are removed; correct it, or quote all of it",
    )
}

/// Splits a partial line.
pub fn typed(line: &str) -> Typed {
    let Lexed { mut words, open, .. } = lex(line, true);
    let last = if open { words.pop() } else { None };
    let last = last.unwrap_or_else(|| Word { start: line.len(), text: String::new() });
    Typed { done: words.into_iter().map(|word| word.text).collect(), start: last.start, last: last.text }
}

/// Formats bytes as one word. [`split`] followed by [`Notation::parse`] restores them.
pub fn word(notation: Notation, raw: &[u8]) -> String {
    let text = notation.format(raw);
    // Escape a leading `-`, which would parse as a flag or as "no bound".
    let text = match text.strip_prefix('-') {
        Some(rest) => format!("\\x2d{rest}"),
        None => text,
    };
    if !text.is_empty() && !text.contains([' ', '"', '\'']) && !text.starts_with(['#', '{', '[']) {
        return text;
    }
    format!("\"{}\"", text.replace('"', "\\\""))
}

struct Lexed {
    words: Vec<Word>,
    /// Whether the line ends inside a word.
    open: bool,
    /// The unclosed quote, if any.
    quote: Option<char>,
    /// Whether a word that starts with a bracket lost a quote.
    has_broken_json: bool,
}

/// The JSON object or array at the start of `text`, if a word ends with it.
fn json_at(text: &str) -> Option<&str> {
    let mut values = serde_json::Deserializer::from_str(text).into_iter::<IgnoredAny>();
    values.next()?.ok()?;
    let (json, rest) = text.split_at(values.byte_offset());
    // The brackets of `scan [ ]` are two keys.
    let is_two_keys = json.len() > 2 && json[1..json.len() - 1].trim().is_empty();
    (!is_two_keys && rest.chars().next().is_none_or(char::is_whitespace)).then_some(json)
}

fn lex(line: &str, escapes: bool) -> Lexed {
    let mut words = Vec::new();
    let mut quote = None;
    let mut has_broken_json = false;
    let mut word: Option<Word> = None;
    let mut chars = line.char_indices().peekable();
    while let Some((start, c)) = chars.next() {
        let begun = || Word { start, text: String::new() };
        if matches!((quote, c), (None, '{' | '['))
            && word.as_ref().is_none_or(|flag| flag.text.starts_with("--") && flag.text.ends_with('='))
            && let Some(json) = json_at(&line[start..])
        {
            // Doubled backslashes survive the decoding of escapes.
            let text = if escapes { json.replace('\\', r"\\") } else { json.to_owned() };
            word.get_or_insert_with(begun).text.push_str(&text);
            while chars.next_if(|(at, _)| *at < start + json.len()).is_some() {}
            continue;
        }
        match (quote, c) {
            (_, '\\') if escapes => {
                let text = &mut word.get_or_insert_with(begun).text;
                match chars.next_if(|(_, next)| matches!(next, '"' | '\'' | ' ' | '\\')) {
                    Some((_, '\\')) => text.push_str("\\\\"),
                    Some((_, next)) => text.push(next),
                    None => text.push('\\'),
                }
            }
            (Some(open), c) if c == open => quote = None,
            (None, '"' | '\'') => {
                has_broken_json |= line[word.get_or_insert_with(begun).start..].starts_with(['{', '[']);
                quote = Some(c);
            }
            (None, c) if c.is_whitespace() => words.extend(word.take()),
            (_, c) => word.get_or_insert_with(begun).text.push(c),
        }
    }
    let open = word.is_some();
    words.extend(word);
    Lexed { words, open, quote, has_broken_json }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn whitespace_splits_words_except_inside_quotes() {
        let table: &[(&str, &[&str])] = &[
            ("", &[]),
            ("  \t ", &[]),
            ("get  a\t b ", &["get", "a", "b"]),
            (r#"put "a b" 'c d'"#, &["put", "a b", "c d"]),
            (r#"put "" ''"#, &["put", "", ""]),
            (r#"a"b c"d"#, &["ab cd"]),
            (r#""it's" 'say "x"'"#, &["it's", r#"say "x""#]),
            (r#"\"a\' b\ c"#, &["\"a'", "b c"]),
            (r"\x00\n \\", &[r"\x00\n", r"\\"]),
            (r#""\\" "\"""#, &[r"\\", "\""]),
            (r"ends\", &[r"ends\"]),
            (r#"{"a": "it's"} [1, "é"] x"#, &[r#"{"a": "it's"}"#, r#"[1, "é"]"#, "x"]),
            (r#"--flag=["\n"]"#, &[r#"--flag=["\\n"]"#]),
            (r#"{\"a\":1} '["a"]' ["a"]b a["b"]"#, &[r#"{"a":1}"#, r#"["a"]"#, "[a]b", "a[b]"]),
            ("[ ] {} {user}:1", &["[", "]", "{}", "{user}:1"]),
            ("grüße 世界", &["grüße", "世界"]),
        ];
        for (line, words) in table {
            assert_eq!(split(line).unwrap(), *words, "{line:?}");
        }
        for open in ["put \"a", "put 'a b", "don't", "\"a\\\""] {
            assert!(split(open).unwrap_err().to_string().contains("is not closed"), "{open:?}");
        }
    }

    #[test]
    fn the_last_word_is_the_one_at_the_cursor() {
        let table: &[(&str, &[&str], usize, &str)] = &[
            ("", &[], 0, ""),
            ("ge", &[], 0, "ge"),
            ("get ", &["get"], 4, ""),
            ("get a", &["get"], 4, "a"),
            ("get \"a b", &["get"], 4, "a b"),
            ("get \"a ", &["get"], 4, "a "),
            (r"get a\ ", &["get"], 4, "a "),
            (r"get a\\ ", &["get", r"a\\"], 8, ""),
        ];
        for (line, done, start, last) in table {
            let expect = Typed {
                done: done.iter().map(|word| (*word).to_owned()).collect(),
                start: *start,
                last: (*last).to_owned(),
            };
            assert_eq!(typed(line), expect, "{line:?}");
        }
    }

    proptest! {
        #[test]
        fn quoted_words_round_trip(raws: Vec<Vec<u8>>) {
            let line: Vec<String> = raws.iter().map(|raw| word(Notation::Escaped, raw)).collect();
            let words = split(&line.join(" ")).unwrap();
            prop_assert!(words.iter().all(|word| !word.starts_with('-')));
            let back: Vec<_> = words.iter().map(|word| Notation::Escaped.parse(word).unwrap()).collect();
            prop_assert_eq!(back, raws);
        }

        #[test]
        fn json_is_kept_exactly(members: std::collections::BTreeMap<String, String>) {
            let json = serde_json::to_string(&members).unwrap();
            prop_assert_eq!(Notation::Escaped.parse(&split(&json).unwrap()[0]).unwrap(), json.as_bytes());
            prop_assert_eq!(&split_literally(&json).unwrap()[0], &json);
        }

        #[test]
        fn arbitrary_text_never_panics(line: String) {
            let _ = split(&line);
            prop_assert!(typed(&line).start <= line.len());
        }
    }
}

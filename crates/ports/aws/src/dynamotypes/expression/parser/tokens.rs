//! The tokenizer. It accepts any text: a character that no rule expects becomes a syntax error in the parser.

use std::ops::Range;

use crate::dynamotypes::error::{Error, Result, invalid};

/// A cursor over the tokens of an expression. Past the end, tokens are empty.
pub(super) struct Tokens<'a> {
    text: &'a str,
    spans: Vec<Range<usize>>,
    /// For the position of each opening parenthesis, that of the closing one.
    closers: Vec<Option<usize>>,
    position: usize,
}

impl<'a> Tokens<'a> {
    pub fn new(text: &'a str) -> Self {
        let mut spans = Vec::new();
        let mut start = 0;
        while let Some(first) = text[start..].chars().next() {
            let length = match &text.as_bytes()[start..] {
                [b'<', b'=' | b'>', ..] | [b'>', b'=', ..] => 2,
                [byte, rest @ ..] if is_word(*byte) || b"#:".contains(byte) => {
                    1 + rest.iter().take_while(|&&byte| is_word(byte)).count()
                }
                _ => first.len_utf8(),
            };
            if !first.is_ascii_whitespace() {
                spans.push(start..start + length);
            }
            start += length;
        }
        let mut closers = vec![None; spans.len()];
        let mut open = Vec::new();
        for (position, span) in spans.iter().enumerate() {
            let token = &text[span.clone()];
            if token == "(" {
                open.push(position);
            } else if token == ")"
                && let Some(opener) = open.pop()
            {
                closers[opener] = Some(position);
            }
        }
        Self { text, spans, closers, position: 0 }
    }

    pub fn peek(&self) -> &'a str {
        self.at(self.position)
    }

    /// The next token, if it is a word before a parenthesis.
    pub fn peek_function(&self) -> Option<&'a str> {
        (is_identifier(self.peek()) && self.at(self.position + 1) == "(").then(|| self.peek())
    }

    /// If the next token opens a parenthesis, the token after the one that closes it.
    pub fn peek_after_parentheses(&self) -> Option<&'a str> {
        (self.peek() == "(").then(|| self.closers[self.position].map_or("", |closer| self.at(closer + 1)))
    }

    /// Whether a pair of parentheses holds nothing but another pair.
    pub fn has_double_parentheses(&self) -> bool {
        self.closers.windows(2).any(|pair| matches!(*pair, [Some(outer), Some(inner)] if outer == inner + 1))
    }

    pub fn advance(&mut self) {
        self.position += 1;
    }

    /// Consumes the next token if it is this symbol or keyword.
    pub fn accept(&mut self, token: &str) -> bool {
        let found = self.peek().eq_ignore_ascii_case(token);
        self.position += usize::from(found);
        found
    }

    pub fn require(&mut self, token: &str) -> Result<()> {
        if self.accept(token) { Ok(()) } else { Err(self.syntax_error()) }
    }

    pub fn at_end(&self) -> bool {
        self.position >= self.spans.len()
    }

    pub fn require_end(&self) -> Result<()> {
        self.at_end().then_some(()).ok_or_else(|| self.syntax_error())
    }

    /// Reports the next token, with the one before and the one after it.
    pub fn syntax_error(&self) -> Error {
        let token = if self.at_end() { "<EOF>" } else { self.peek() };
        let start = self.spans.get(self.position.saturating_sub(1)).map_or(0, |span| span.start);
        let end = self.spans.get(self.position + 1).map_or(self.text.len(), |span| span.end);
        invalid(format!("Syntax error; token: \"{token}\", near: \"{}\"", &self.text[start..end]))
    }

    fn at(&self, position: usize) -> &'a str {
        self.spans.get(position).map_or("", |span| &self.text[span.clone()])
    }
}

pub(in crate::dynamotypes::expression) fn is_placeholder(text: &str, sigil: char) -> bool {
    text.strip_prefix(sigil).is_some_and(|word| !word.is_empty() && word.bytes().all(is_word))
}

pub(super) fn is_identifier(token: &str) -> bool {
    const KEYWORDS: [&str; 8] = ["ADD", "AND", "BETWEEN", "DELETE", "IN", "NOT", "OR", "SET"];
    token.starts_with(|first: char| first.is_ascii_alphabetic())
        && !KEYWORDS.iter().any(|keyword| keyword.eq_ignore_ascii_case(token))
}

fn is_word(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_'
}

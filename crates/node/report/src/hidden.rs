//! What a caller gets in place of a key that it may not read.
//!
//! A key in a field becomes a [`StandIn`], and a key in a message becomes `(hidden)`. Messages may come from the audit
//! log or from nodes of other releases, so this module finds their keys by the surrounding delimiters.

const MARK: &[u8] = b"\0hidden/";
const HIDDEN: &str = "(hidden)";
/// What precedes and follows a key in a message: quotes, an interval, a damaged row, and a lock.
const DELIMITERS: [(&str, &str); 4] = [("\"", "\""), ("[", ")"), ("row ", " of "), ("lock on ", ";")];

/// A placeholder key that reveals only the position of a hidden key. Its format is `PREFIX \0hidden/PLACE/ROUTE`,
/// followed by `+` unless the hidden key is the route's first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct StandIn {
    /// Orders the stand-ins that have the same prefix.
    pub place: u64,
    /// The route that holds the key. A route keeps its first key for as long as it exists.
    pub route: u64,
    /// Whether the key is the route's first.
    pub is_start: bool,
}

impl StandIn {
    /// Appends the stand-in to `prefix`, a key that the caller knows.
    pub fn after(self, prefix: &[u8]) -> Vec<u8> {
        let text = format!("{:06}/{}{}", self.place, self.route, if self.is_start { "" } else { "+" });
        [prefix, MARK, text.as_bytes()].concat()
    }

    /// Returns `None` for any other key.
    pub fn parse(key: &[u8]) -> Option<Self> {
        let at = key.windows(MARK.len()).rposition(|window| window == MARK)?;
        let (place, route) = std::str::from_utf8(&key[at + MARK.len()..]).ok()?.split_once('/')?;
        let (route, is_start) = route.strip_suffix('+').map_or((route, true), |route| (route, false));
        Some(Self { place: place.parse().ok()?, route: route.parse().ok()?, is_start })
    }
}

/// Hides everything from a text's first key to its last. A key may contain any delimiter, so less would not be safe.
pub fn without_keys(text: &str) -> String {
    let spans = DELIMITERS.iter().filter_map(|(open, close)| {
        let start = text.find(open)?;
        let end = start + open.len() + text[start + open.len()..].rfind(close)?;
        // Keep delimiters that are words, and hide quotes and brackets along with the key.
        Some(if open.ends_with(' ') { start + open.len()..end } else { start..end + close.len() })
    });
    match spans.reduce(|all, span| all.start.min(span.start)..all.end.max(span.end)) {
        Some(span) if &text[span.clone()] != "\"\"" => [&text[..span.start], HIDDEN, &text[span.end..]].concat(),
        _ => text.to_owned(),
    }
}

/// Like [`without_keys`], but keeps the text between the quoted keys of an error. That is safe because the catalog
/// escapes quotes inside a key.
pub fn error_without_keys(message: &str) -> String {
    let mut kept = String::new();
    let mut chars = message.chars();
    while let Some(next) = chars.next() {
        match next {
            '"' => {
                while let Some(inner) = chars.next().filter(|inner| *inner != '"') {
                    chars.by_ref().take(usize::from(inner == '\\')).for_each(drop);
                }
                kept += HIDDEN;
            }
            other => kept.push(other),
        }
    }
    without_keys(&kept)
}

/// Keeps a log line's message and its leading numeric fields. Any other field may quote a key in any form.
pub fn log_line_without_keys(line: &str) -> String {
    let is_safe = |word: &&str| word.split_once('=').is_none_or(|(_, value)| value.parse::<u64>().is_ok());
    let kept = line.split(' ').take_while(is_safe).collect::<Vec<_>>().join(" ");
    if kept.len() < line.len() { format!("{} {HIDDEN}", without_keys(&kept)) } else { without_keys(line) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stand_in_is_recognized_after_any_prefix_and_sorts_by_its_place() {
        let all = [(9, 70, true), (9, 70, false), (10, 3, true)].map(|(place, route, is_start)| StandIn {
            place,
            route,
            is_start,
        });
        assert_eq!(all[1].after(b"a"), b"a\0hidden/000009/70+");
        assert!(all.map(|one| one.after(b"")).is_sorted());
        assert_eq!(all.map(|one| StandIn::parse(&one.after(MARK))), all.map(Some));
        assert_eq!([&b"hidden/1/2"[..], b"\0hidden/1", b"\0hidden/1/x", b""].map(StandIn::parse), [None; 4]);
    }

    #[test]
    fn no_part_of_a_key_stays_in_a_text() {
        for (text, expected) in [
            (r#"cut at "k", route 5 from there on"#, "cut at (hidden), route 5 from there on"),
            (r#"key "a" b" takes 9/s"#, "key (hidden) takes 9/s"),
            (r#"move [a) "b, ∞) of route 1"#, "move (hidden) of route 1"),
            ("row a of b of data: too short", "row (hidden) of data: too short"),
            ("transaction 1 holds a lock on k; retry", "transaction 1 holds a lock on (hidden); retry"),
            (r#"keys from "" to the end"#, r#"keys from "" to the end"#),
            ("group 2 has no leader (for 5 s)", "group 2 has no leader (for 5 s)"),
        ] {
            assert_eq!(without_keys(text), expected);
        }
        let refusal = r#"route 1 covers "a\"b" to "c\\", which does not contain "d": route 2 does"#;
        let expected = "route 1 covers (hidden) to (hidden), which does not contain (hidden): route 2 does";
        assert_eq!(error_without_keys(refusal), expected);
        assert_eq!(error_without_keys(r#"job 1 is moving [a"b, c)"#), "job 1 is moving (hidden)");
        assert_eq!(log_line_without_keys("WARN a: b group=7 start=k n=1"), "WARN a: b group=7 (hidden)");
    }
}

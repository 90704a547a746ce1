//! Redis's patterns: `*`, `?`, `[a-z]`, `[^a]`, and `\` before a literal byte.

/// Whether all of `text` matches. Takes at most the product of the two lengths in steps, so callers must bound both.
pub(crate) fn matches(mut pattern: &[u8], mut text: &[u8]) -> bool {
    // Only the last star needs backtracking, because it can take whatever an earlier one could.
    let mut star = None;
    loop {
        match (pattern, text) {
            ([b'*'], _) | ([], []) => return true,
            ([b'*', rest @ ..], _) => {
                pattern = rest;
                star = Some((rest, text));
            }
            (_, []) => return false,
            (_, [byte, tail @ ..]) => match (step(pattern, *byte), star) {
                (Some(rest), _) => {
                    pattern = rest;
                    text = tail;
                }
                (None, Some((rest, [_, tail @ ..]))) => {
                    pattern = rest;
                    text = tail;
                    star = Some((rest, tail));
                }
                (None, _) => return false,
            },
        }
    }
}

/// The bytes that every match starts with.
pub(crate) fn literal_prefix(mut pattern: &[u8]) -> Vec<u8> {
    let mut prefix = Vec::new();
    loop {
        match pattern {
            [] | [b'*' | b'?' | b'[', ..] => return prefix,
            [b'\\', byte, rest @ ..] | [byte, rest @ ..] => {
                prefix.push(*byte);
                pattern = rest;
            }
        }
    }
}

/// The rest of the pattern, if its first item matches `byte`.
fn step(pattern: &[u8], byte: u8) -> Option<&[u8]> {
    match pattern {
        [] => None,
        [b'?', rest @ ..] => Some(rest),
        [b'[', b'^', rest @ ..] => step_class(rest, byte, false),
        [b'[', rest @ ..] => step_class(rest, byte, true),
        [b'\\', literal, rest @ ..] | [literal, rest @ ..] => (*literal == byte).then_some(rest),
    }
}

/// Like [`step`], inside `[...]`. As in Redis, the closing bracket may be missing, and `c-a` means `a-c`.
fn step_class(mut class: &[u8], byte: u8, wants_member: bool) -> Option<&[u8]> {
    let mut is_member = false;
    loop {
        let (from, to, rest) = match class {
            rest @ [] | [b']', rest @ ..] => return (is_member == wants_member).then_some(rest),
            [b'\\', literal, rest @ ..] => (literal, literal, rest),
            [from, b'-', to, rest @ ..] => (from, to, rest),
            [literal, rest @ ..] => (literal, literal, rest),
        };
        is_member |= (*from.min(to)..=*from.max(to)).contains(&byte);
        class = rest;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_redis() {
        for (pattern, matching, others) in [
            ("", "", "a"),
            ("a**", "a ab", " b"),
            ("h?llo", "hello", "hllo hellos"),
            ("*ab*c", "abc aabxcc", "acb abcd"),
            ("[c-a]x", "ax cx", "dx x"),
            ("[^ab]", "c ^", "a cc"),
            (r"[\]x]", "] x", r"\"),
            ("[ab", "a b", "[ab"),
            (r"\*a\", r"*a\", r"ba\ *a"),
        ] {
            for text in matching.split(' ').map(str::as_bytes) {
                assert!(matches(pattern.as_bytes(), text), "{pattern} {text:?}");
                assert!(text.starts_with(&literal_prefix(pattern.as_bytes())), "{pattern} {text:?}");
            }
            assert!(!others.split(' ').any(|text| matches(pattern.as_bytes(), text.as_bytes())), "{pattern}");
        }
    }

    #[test]
    fn many_stars_need_neither_exponential_time_nor_a_stack() {
        assert!(!matches(format!("{}b", "a*".repeat(50_000)).as_bytes(), &[b'a'; 100_000]));
    }
}

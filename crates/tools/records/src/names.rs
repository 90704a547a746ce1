//! Recognizes the usual names of columns. A match only ever causes a warning.

const IDENTIFIERS: &str = "code id identifier isbn key sku uuid";
const OTHERS: &str = "address age amount balance category city content count country currency data date description \
                      email label name number payload phone price qty quantity score status text title total type url \
                      username val value";

/// Whether the text could name a column in any language: a few words without digits.
pub fn is_label(text: &str) -> bool {
    (2..=64).contains(&text.len())
        && text.contains(char::is_alphabetic)
        && text.chars().all(|c| c.is_alphabetic() || " _-#()\"".contains(c))
}

/// Whether the text is a usual name for a column of keys, such as `ID` or `user_id`.
pub fn is_identifier(text: &str) -> bool {
    ends_with_one_of(text, IDENTIFIERS)
}

/// Whether the text is a usual name for any column, such as `Unit price` or `firstName`.
pub fn is_column(text: &str) -> bool {
    is_identifier(text) || ends_with_one_of(text, OTHERS)
}

fn ends_with_one_of(text: &str, names: &str) -> bool {
    let Some(word) = text.rsplit(|c: char| !c.is_alphabetic()).find(|word| !word.is_empty()) else { return false };
    let from_last_capital = &word[word.rfind(char::is_uppercase).unwrap_or(0)..];
    let matches = |name: &str| name.eq_ignore_ascii_case(word) || name.eq_ignore_ascii_case(from_last_capital);
    is_label(text) && names.split(' ').any(matches)
}

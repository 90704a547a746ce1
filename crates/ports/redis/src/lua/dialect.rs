//! Rewrites the text of a script where Luau would read it differently from Lua 5.1. Its lines keep their numbers.

/// Saves `select` under another name for the inserted code, in case the script shadows it.
const BIND_SELECT: &str = "local __select = select;";
const FILLED_ARG: &str = " local arg = {n = __select('#', ...), ...};";
const NIL_ARG: &str = " local arg;";

pub fn to_luau(source: &[u8]) -> Vec<u8> {
    let tokens = tokens(source);
    let mut text = Vec::with_capacity(source.len());
    let insertions = declare_arg(&tokens);
    for (mut token, insertion) in tokens.into_iter().zip(insertions) {
        text.extend_from_slice(insertion.as_bytes());
        let is_quoted = matches!(token, [b'"' | b'\'', ..]);
        while is_quoted && let Some(&byte) = token.split_off_first() {
            match (byte, token.first()) {
                // Lua 5.1 reads these as plain letters. For Luau they start escape sequences.
                (b'\\', Some(b'x' | b'u' | b'z')) => {}
                (b'\\', _) => text.extend([byte].iter().chain(token.split_off_first())),
                _ => text.push(byte),
            }
        }
        text.extend_from_slice(token);
    }
    text
}

/// A function whose `end` is still to come.
#[derive(Default)]
struct Function {
    is_variadic: bool,
    /// The index of the token after its parameters.
    body: Option<usize>,
    uses_dots: bool,
    open_blocks: usize,
}

/// Returns what to insert before each token. In Lua 5.1, a variadic function has a local `arg`. That is a table of the
/// extra arguments, or nil if the function uses `...`.
fn declare_arg(tokens: &[&[u8]]) -> Vec<&'static str> {
    let mut insertions = vec![""; tokens.len()];
    let mut functions = Vec::<Function>::new();
    let mut last_arg = None;
    for (index, token) in tokens.iter().enumerate() {
        match (*token, functions.last_mut()) {
            (b"arg", _) => last_arg = Some(index),
            (b"function", _) => functions.push(Function::default()),
            (b"...", Some(Function { body: None, is_variadic, .. })) => *is_variadic = true,
            (b"...", Some(function)) => function.uses_dots = true,
            (b")", Some(Function { body: body @ None, .. })) => *body = Some(index + 1),
            (b"do" | b"if", Some(function)) => function.open_blocks += 1,
            (b"end", Some(function)) if function.open_blocks > 0 => function.open_blocks -= 1,
            (b"end", Some(_)) => {
                if let Some(Function { is_variadic: true, body: Some(body), uses_dots, .. }) = functions.pop()
                    && last_arg >= Some(body)
                {
                    insertions[0] = BIND_SELECT;
                    insertions[body] = if uses_dots { NIL_ARG } else { FILLED_ARG };
                }
            }
            _ => {}
        }
    }
    insertions
}

/// Splits any text into strings, comments, words, `...` and single bytes.
fn tokens(mut rest: &[u8]) -> Vec<&[u8]> {
    let mut tokens = Vec::new();
    loop {
        let len = match rest {
            [] => return tokens,
            [quote @ (b'"' | b'\''), ..] => {
                let mut end = 1;
                while let Some(byte) = rest.get(end).filter(|byte| *byte != quote) {
                    end += if *byte == b'\\' { 2 } else { 1 };
                }
                rest.len().min(end + 1)
            }
            [b'-', b'-', comment @ ..] => {
                let line = || comment.iter().take_while(|byte| !b"\r\n".contains(byte)).count();
                2 + long_bracket_len(comment).unwrap_or_else(line)
            }
            [b'[', ..] => long_bracket_len(rest).unwrap_or(1),
            [b'.', b'.', b'.', ..] => 3,
            _ => rest.iter().take_while(|byte| byte.is_ascii_alphanumeric() || **byte == b'_').count().max(1),
        };
        tokens.extend(rest.split_off(..len));
    }
}

/// The length of a leading `[==[ … ]==]`.
fn long_bracket_len(text: &[u8]) -> Option<usize> {
    let level_at = |at: usize, bracket: u8| {
        let level = text[at..].strip_prefix(&[bracket])?.iter().position(|byte| *byte != b'=')?;
        (text[at + 1 + level] == bracket).then_some(level)
    };
    let level = level_at(0, b'[')?;
    Some((0..text.len()).find(|at| level_at(*at, b']') == Some(level)).map_or(text.len(), |at| at + level + 2))
}

//! Finds a part of a message in a command's output, given its text in the source code.

/// The first text that matches `fragment`, in which `{...}` stands for any text without a backquote or a line break.
pub fn find<'a>(output: &'a str, fragment: &str) -> Option<&'a str> {
    let first = fragment.split('{').next().unwrap();
    let mut starts = output.match_indices(first).map(|(start, _)| &output[start..]);
    starts.find_map(|text| Some(&text[..text.len() - strip(text, fragment)?.len()]))
}

/// What follows the longest match at the start of `text`.
fn strip<'a>(text: &'a str, fragment: &str) -> Option<&'a str> {
    let Some((literal, rest)) = fragment.split_once('{') else { return text.strip_prefix(fragment) };
    let text = text.strip_prefix(literal)?;
    let rest = rest.split_once('}').unwrap().1;
    let longest = text.find(['`', '\n']).unwrap_or(text.len());
    (0..=longest).rev().find_map(|end| strip(text.get(end..)?, rest))
}

/// The commands in backquotes, or else the one that ends `text`, if any.
pub fn commands(text: &str) -> Vec<String> {
    match text.contains('`') {
        true => text.split('`').skip(1).step_by(2).map(str::to_owned).collect(),
        false => Vec::from_iter(text.find("drover ").map(|start| text[start..].to_owned())),
    }
}

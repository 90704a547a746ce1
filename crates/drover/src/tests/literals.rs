//! Finds the string literals in the product's source code.

use std::path::Path;

/// Each literal outside tests, with its file as `crate/path`, without `src/`.
pub fn all(crates: &Path) -> Vec<(String, String)> {
    let children = |directory: &Path| directory.read_dir().unwrap().map(|entry| entry.unwrap().path());
    let in_layers = children(crates).flat_map(|layer| children(&layer));
    let sources = children(crates).chain(in_layers).map(|one| one.join("src")).filter(|source| source.is_dir());
    let mut pending = Vec::from_iter(sources);
    let mut found = Vec::new();
    while let Some(path) = pending.pop() {
        if path.file_stem().unwrap().to_str().unwrap().ends_with("tests") {
            continue;
        }
        if path.is_dir() {
            pending.extend(children(&path));
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            let (package, file) = path.strip_prefix(crates).unwrap().to_str().unwrap().split_once("/src/").unwrap();
            let file = format!("{}/{file}", package.rsplit('/').next().unwrap());
            let source = std::fs::read_to_string(&path).unwrap();
            let product = source.split("#[cfg(test)]\nmod tests {").next().unwrap();
            found.extend(of(product).into_iter().map(|literal| (file.clone(), literal)));
        }
    }
    found
}

/// Joins continued lines, and leaves other escapes as they are.
fn of(mut source: &str) -> Vec<String> {
    let mut literals = Vec::new();
    while let Some(at) = source.find(['"', '/', '\'']) {
        let (before, rest) = source.split_at(at);
        let hashes = &before[before.trim_end_matches('#').len()..];
        source = if rest.starts_with("//") {
            rest.split_once('\n').map_or("", |(_, next)| next)
        } else if let Some(next) = ["'\"'", "'\\\"'", "'", "/"].iter().find_map(|token| rest.strip_prefix(token)) {
            next
        } else if before.trim_end_matches('#').ends_with('r') {
            let (literal, next) = rest[1..].split_once(&format!("\"{hashes}")).unwrap();
            literals.push(literal.to_owned());
            next
        } else {
            let (literal, next) = escaped(&rest[1..]);
            literals.push(literal);
            next
        };
    }
    literals
}

/// Splits `source` after the closing quote.
fn escaped(source: &str) -> (String, &str) {
    let mut literal = String::new();
    let mut chars = source.chars();
    loop {
        match chars.next().expect("a literal ends") {
            '"' => return (literal, chars.as_str()),
            '\\' if chars.as_str().starts_with('\n') => chars = chars.as_str().trim_start().chars(),
            '\\' => literal.extend(['\\'].into_iter().chain(chars.next())),
            other => literal.push(other),
        }
    }
}

//! Checks the links of the manual, in the checkout and as packaged, and the paths of its pages in source files.
//!
//! Pages use only inline links. URLs are not followed.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::root;

const SOURCE_DIRS: [&str; 8] = ["clients", "crates", "deploy", "docs", "jepsen/src", "proto", "scripts", "tests"];

fn entries(dir: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().path())
}

/// The files below `dir`, without build output and hidden directories.
fn files(dir: &Path) -> Vec<PathBuf> {
    let below = |path: PathBuf| match path.file_name().unwrap().to_str().unwrap() {
        _ if !path.is_dir() => vec![path],
        "target" | "build" | "node_modules" => Vec::new(),
        name if name.starts_with('.') => Vec::new(),
        _ => files(&path),
    };
    entries(dir).flat_map(below).collect()
}

fn repository_files() -> Vec<PathBuf> {
    let top = entries(&root()).filter(|path| is_page(path));
    top.chain(SOURCE_DIRS.iter().flat_map(|dir| files(&root().join(dir)))).collect()
}

fn is_page(path: &Path) -> bool {
    path.extension().is_some_and(|extension| extension == "md")
}

/// A page without its code blocks.
fn prose(page: &Path) -> String {
    fs::read_to_string(page).unwrap().split("```").step_by(2).collect()
}

fn local_links(page: &Path) -> Vec<String> {
    let text = prose(page);
    let links = text.split("](").skip(1).filter_map(|rest| Some(rest.split_once(')')?.0));
    links.filter(|link| !link.contains(':')).map(str::to_owned).collect()
}

/// The anchor that GitHub gives a line, if it is a heading.
fn anchor(line: &str) -> Option<String> {
    let title = line.strip_prefix('#')?.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    Some(title.chars().filter(|c| c.is_alphanumeric() || matches!(c, '-' | '_')).collect())
}

fn resolves(page: &Path, link: &str) -> bool {
    let (path, fragment) = link.split_once('#').unwrap_or((link, ""));
    let target = if path.is_empty() { page.to_owned() } else { page.with_file_name(path) };
    target.exists() && (fragment.is_empty() || prose(&target).lines().filter_map(anchor).any(|one| one == fragment))
}

fn dead_links(files: &[PathBuf]) -> Vec<(&Path, String)> {
    let pages = files.iter().map(PathBuf::as_path).filter(|path| is_page(path));
    let links: Vec<_> = pages.flat_map(|page| local_links(page).into_iter().map(move |link| (page, link))).collect();
    assert!(!links.is_empty(), "there are no links to check");
    links.into_iter().filter(|(page, link)| !resolves(page, link)).collect()
}

#[test]
fn a_missing_file_or_heading_is_a_dead_link() {
    let dir = tempfile::tempdir().unwrap();
    let page = "## The `[a]` B\n```sh\n# comment [x](code)\n```\n\
                [x](#the-a-b) [x](a.md#the-a-b) [x](https://example.com) ![x](b.svg) [x](a.md#comment-xcode)";
    fs::write(dir.path().join("a.md"), page).unwrap();
    let dead: Vec<_> = dead_links(&files(dir.path())).into_iter().map(|(_, link)| link).collect();
    assert_eq!(dead, ["b.svg", "a.md#comment-xcode"]);
}

#[test]
fn no_link_in_the_repository_is_dead() {
    assert_eq!(dead_links(&repository_files()), []);
}

#[test]
fn no_link_in_the_packaged_manual_is_dead() {
    let dir = tempfile::tempdir().unwrap();
    let script = r#"set -euo pipefail; source scripts/manual.sh; write_manual "$0""#;
    assert!(Command::new("bash").args(["-c", script]).arg(dir.path()).current_dir(root()).status().unwrap().success());
    assert_eq!(dead_links(&files(dir.path())), []);
}

#[test]
fn an_index_lists_every_page() {
    let docs = root().join("docs");
    let indexes = [docs.join("README.md"), docs.join("internals/design/README.md")];
    let mut unlisted: Vec<_> = files(&docs).into_iter().filter(|path| is_page(path) && *path != indexes[0]).collect();
    for index in &indexes {
        let links = local_links(index);
        unlisted.retain(|page| links.iter().all(|link| index.with_file_name(link) != *page));
    }
    assert!(unlisted.is_empty(), "{unlisted:#?}");
}

#[test]
fn every_page_that_a_comment_or_message_names_exists() {
    let mut missing = Vec::new();
    // The fixtures of a release name the pages as they were in that release.
    let is_fixture = |path: &Path| path.to_string_lossy().contains("tests/e2e/release-");
    for file in repository_files().into_iter().filter(|path| !is_fixture(path)) {
        let Ok(text) = String::from_utf8(fs::read(&file).unwrap()) else { continue };
        let words = text.split(|c: char| !c.is_ascii_alphanumeric() && !"/-_.".contains(c));
        for path in words.filter(|word| word.starts_with("docs/")).map(|word| word.trim_end_matches('.')) {
            if Path::new(path).extension().is_some() && !root().join(path).exists() {
                missing.push(format!("{}: {path}", file.display()));
            }
        }
    }
    assert!(missing.is_empty(), "{missing:#?}");
}

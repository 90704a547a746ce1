//! Checks that `docs/reference/errors.md` matches the code.

use drover_client::Reason;

/// The columns of the table rows whose first column is a reason.
fn rows() -> Vec<(String, Vec<String>)> {
    let page = include_str!("../../../../docs/reference/errors.md");
    let sections = page.split("\n## ").filter(|section| !section.starts_with("Details\n"));
    let rows = sections.flat_map(str::lines).filter_map(|line| {
        let columns: Vec<&str> = line.strip_prefix('|')?.strip_suffix('|')?.split('|').map(str::trim).collect();
        let name = columns.first()?.strip_prefix('`')?.strip_suffix('`')?;
        Some((name.to_owned(), columns[1..].iter().map(|column| (*column).to_owned()).collect()))
    });
    rows.collect()
}

#[test]
fn the_page_lists_every_reason_once_and_no_other() {
    let mut listed: Vec<String> = rows().into_iter().map(|(name, _)| name).collect();
    let mut reasons: Vec<String> = Reason::ALL.iter().map(|reason| reason.as_str().to_owned()).collect();
    listed.sort();
    reasons.sort();
    assert_eq!(listed, reasons);
}

#[test]
fn every_reason_has_a_meaning_an_effect_and_an_action() {
    for (name, columns) in rows() {
        assert_eq!(columns.len(), 3, "{name}");
        assert!(columns.iter().all(|column| column.len() > 5 && column.ends_with('.')), "{name}: {columns:?}");
    }
}

#[test]
fn the_transient_section_lists_exactly_the_transient_reasons() {
    let page = include_str!("../../../../docs/reference/errors.md");
    let section = page.split("\n## ").find(|section| section.starts_with("Transient errors")).unwrap();
    for reason in Reason::ALL {
        let transient = drover_client::Error::definite(*reason, "").is_transient();
        assert_eq!(section.contains(&format!("| `{reason}` |")), transient, "{reason}");
    }
}

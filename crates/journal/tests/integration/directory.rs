//! What only a directory store does.

use std::path::Path;

use drover_journal::Store;
use drover_subprocess::{FileCall, traced};

use crate::site::{Site, add};

#[test]
fn a_segment_is_synced_and_is_deleted_only_after_its_rollup_is() {
    let dir = tempfile::tempdir().unwrap();
    let write_and_compact = |dir: &Path| {
        tokio::runtime::Runtime::new().unwrap().block_on(async {
            let (journal, _) = Site::new(&Store::directory(dir).unwrap(), "test").open().await;
            add(&journal, 1).await;
            journal.compact().await.unwrap();
        });
    };
    traced(dir.path(), write_and_compact, |calls| {
        // Segment names start with a zero.
        let short =
            calls.iter().map(|(call, path)| (*call, path.to_str().unwrap().split_inclusive('0').next().unwrap_or("")));
        let syncs = ["test/seg/0", "test/seg", "test/rollup.new", "test"].map(|path| (FileCall::Sync, path));
        let expected = [&syncs[..], &[(FileCall::Remove, "test/seg/0")]].concat();
        assert!(short.collect::<Vec<_>>().ends_with(&expected), "{calls:?}");
    });
}

#[tokio::test]
async fn files_left_by_a_crash_and_odd_paths_are_harmless() {
    let dir = tempfile::tempdir().unwrap();
    let root = dir.path().join("my état #1 100%");
    let site = Site::new(&Store::create_directory(&root).unwrap(), "test");
    let (journal, _) = site.open().await;
    add(&journal, 1).await;
    for staged in [format!("{}#1", site.segments().await[0]), "test/rollup.new".to_owned()] {
        std::fs::write(root.join(staged), "x".repeat(1000)).unwrap();
    }
    assert_eq!(journal.compact().await.unwrap(), 1);
    assert_eq!(site.count().await, 1);
}

#[test]
fn a_missing_directory_or_a_file_is_refused_by_name() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("typo");
    let missing = Store::directory(&path);
    std::fs::write(&path, "").unwrap();
    for result in [missing, Store::directory(&path), Store::create_directory(&path)] {
        assert!(result.unwrap_err().to_string().contains("typo"));
    }
}

//! Damages the files of an open store.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use drover_mvcc::scrub::manifest;
use drover_mvcc::scrub::table::Table;
use drover_mvcc::{GroupStore, StoreEnv, StoreEnvOptions, Stored};
use drover_types::{Interval, LogicalKey, ShardId, Timestamp};
use rocksdb::{BlockBasedOptions, ChecksumType, Options, SstFileWriter};
use xxhash_rust::xxh3::xxh3_64;

fn store(root: &Path, rows: u64, value_words: u64) -> Arc<GroupStore> {
    let env = StoreEnv::new(StoreEnvOptions { in_step: true, ..StoreEnvOptions::default() }).unwrap();
    let store = env.open(&root.join("store")).unwrap();
    write(&store, rows, value_words);
    store
}

fn write(store: &GroupStore, rows: u64, value_words: u64) {
    let mut batch = store.batch();
    for row in 0..rows {
        let key = LogicalKey::plain(format!("{row:0100}"));
        let value =
            (0..value_words).flat_map(|word| xxh3_64(&((row << 32) + word).to_le_bytes()).to_le_bytes()).collect();
        batch.put_version(ShardId(1), &key, Timestamp::from_raw(1), &Stored::Put { value, expire_at: None }).unwrap();
        batch.put_lock(ShardId(1), &key, "lock".into());
    }
    batch.commit().unwrap();
    store.flush().unwrap();
}

fn verify(path: &Path, bytes: usize) -> io::Result<()> {
    let mut table = Table::open(path, bytes)?;
    while table.verify_next()? > 0 {}
    Ok(())
}

/// Flips a bit in every `step`th byte, truncates the file and deletes it. Restores it after each.
fn assert_finds_all(path: &Path, step: usize, check: impl Fn() -> io::Result<()>) {
    let finds = |what: String| {
        let checked = check();
        assert!(checked.as_ref().is_err_and(is_damage), "{path:?}, {what}: {checked:?}");
    };
    check().unwrap();
    let bytes = fs::read(path).unwrap();
    let file = File::options().write(true).open(path).unwrap();
    for at in (0..bytes.len()).rev().step_by(step) {
        file.write_all_at(&[bytes[at] ^ (1 << (at % 8))], at as u64).unwrap();
        finds(format!("flipped at {at}"));
        file.write_all_at(&[bytes[at]], at as u64).unwrap();
    }
    for len in [bytes.len() - 1, bytes.len() / 2, 0] {
        file.set_len(len as u64).unwrap();
        finds(format!("truncated to {len}"));
    }
    file.write_all_at(&bytes, 0).unwrap();
    fs::rename(path, path.with_extension("away")).unwrap();
    finds("deleted".to_owned());
    fs::rename(path.with_extension("away"), path).unwrap();
    check().unwrap();
}

#[test]
fn damage_to_any_byte_of_a_table_is_found() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path(), 3, 2);
    let (path, bytes) = store.table_files().unwrap().into_iter().max_by_key(|(_, bytes)| *bytes).unwrap();
    assert_finds_all(&path, 1, || verify(&path, bytes));
}

#[test]
fn tables_of_every_shape_are_verified() {
    // Many partitions, and blocks that exceed one read.
    for (rows, value_words) in [(10_000, 20), (2, 150_000)] {
        let root = tempfile::tempdir().unwrap();
        let store = store(root.path(), rows, value_words);
        let check_all = || {
            let tables = store.table_files().unwrap();
            assert!(tables.len() >= 3, "{tables:?}");
            tables.iter().for_each(|(path, bytes)| assert_finds_all(path, bytes / 5, || verify(path, *bytes)));
        };
        check_all();
        // The last level has another compression, and a table may hold nothing but a range deletion.
        store.compact().unwrap();
        let mut batch = store.batch();
        batch.delete_range(ShardId(2), &Interval::all());
        batch.commit().unwrap();
        store.flush().unwrap();
        check_all();
    }
}

#[test]
fn the_tables_and_manifests_of_every_release_are_intact() {
    for release in ["0.2", "0.3", "0.4", "0.5", "0.6", "0.7"] {
        let root = tempfile::tempdir().unwrap();
        let mut tables = 0;
        let archive = format!("{}/../../../tests/e2e/release-{release}/cluster.tar.gz", env!("CARGO_MANIFEST_DIR"));
        let listing = Command::new("tar").args(["-xvf", &archive]).current_dir(&root).output().unwrap();
        for name in String::from_utf8(listing.stdout).unwrap().lines() {
            let path = root.path().join(name);
            if name.ends_with(".sst") {
                let bytes = fs::read(&path).unwrap().len();
                assert_finds_all(&path, bytes / 2, || verify(&path, bytes));
                tables += 1;
            } else if name.contains("/MANIFEST-") {
                assert_eq!(manifest::first_invalid_record(&fs::read(&path).unwrap()), None, "{release}: {name}");
            }
        }
        assert!(tables > 0, "{release}");
    }
}

#[test]
fn an_unknown_format_is_not_damage() {
    let changes: [fn(&mut BlockBasedOptions); 4] = [
        |table| table.set_format_version(5),
        |table| table.set_format_version(7),
        |table| table.set_checksum_type(ChecksumType::CRC32c),
        |table| table.set_index_block_restart_interval(16),
    ];
    for change in changes {
        let mut table = BlockBasedOptions::default();
        let mut options = Options::default();
        table.set_format_version(6);
        change(&mut table);
        options.set_block_based_table_factory(&table);
        let file = tempfile::NamedTempFile::new().unwrap();
        let mut writer = SstFileWriter::create(&options);
        writer.open(file.path()).unwrap();
        (100..200).for_each(|key| writer.put(key.to_string(), [0; 1_000]).unwrap());
        writer.finish().unwrap();
        let error = verify(file.path(), fs::read(file.path()).unwrap().len()).unwrap_err();
        assert!(!is_damage(&error), "{error}");
    }
}

#[test]
fn damage_to_the_control_files_is_found() {
    let root = tempfile::tempdir().unwrap();
    let store = store(root.path(), 3, 2);
    let scratch = root.path().join("scratch");
    let path = store.dir().join(fs::read_to_string(store.dir().join("CURRENT")).unwrap().trim());
    let len = || fs::metadata(&path).unwrap().len();
    let check = || manifest::verify(&store, &scratch);
    assert_finds_all(&path, 61, check);
    assert_finds_all(&store.dir().join("CURRENT"), 1, check);
    assert_finds_all(&store.dir().join("FORMAT"), 1, check);

    let whole_records = len();
    while len() < 40 << 10 {
        write(&store, 1, 1);
    }
    check().unwrap();
    assert!(!scratch.exists());
    File::options().write(true).open(&path).unwrap().set_len(whole_records).unwrap();
    assert!(is_damage(&check().unwrap_err()));
}

fn is_damage(error: &std::io::Error) -> bool {
    matches!(error.kind(), std::io::ErrorKind::InvalidData | std::io::ErrorKind::NotFound)
}

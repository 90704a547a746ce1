//! The golden files are what repositories contain. Never change one; add a file for a new version.

use bytes::Bytes;
use drover_client::{Interval, Timestamp};
use proptest::prelude::*;

use super::bounds::BoundsKey;
use super::envelope;
use super::fact::Fact;
use super::limits::Limits;
use super::manifest::{self, Manifest};
use super::part::{Part, PartWriter, Position, Sizes};
use crate::plan::standby::restore_job;
use crate::{BackupJob, Cursor, Id, RestoreJob, Row, Settings};

const PART: &[u8] = include_bytes!("golden/part-1");
const MANIFEST: &[u8] = include_bytes!("golden/manifest-1");
const FACTS: &str = include_str!("golden/facts-1");

fn id(text: &str) -> Id {
    text.parse().unwrap()
}

fn write(rows: &[Row], sizes: Sizes) -> Vec<Vec<u8>> {
    let after = Some(Cursor { key: Bytes::new(), commit_ts: Timestamp::ZERO });
    let mut writer =
        PartWriter::new(Position { backup: id("b"), span: 1, number: 2, after }, sizes, Default::default());
    let mut parts: Vec<_> = rows.iter().filter_map(|row| writer.push(row.clone())).collect();
    parts.push(writer.finish());
    parts.iter().map(|part| part.chunks.concat()).collect()
}

fn read(file: &[u8]) -> Vec<Row> {
    let Part { index, entry, .. } = Part::decode(file.to_vec().into(), &Default::default()).unwrap();
    let blocks = index.extents(entry.index_bytes);
    blocks
        .flat_map(|(block, at)| block.decode(&file[at.start as usize..at.end as usize], &Default::default()).unwrap())
        .collect()
}

#[test]
fn each_block_records_its_own_longest_key_and_value() {
    let position = Position { backup: id("b"), span: 0, number: 0, after: None };
    let mut writer = PartWriter::new(position, Sizes { block_bytes: 20, part_bytes: 1_000 }, Default::default());
    writer.longest = Some((0, 0));
    for (key, value) in [("a", "12"), ("bcd", "1234567"), ("e", "1")] {
        let row = Row { key: key.into(), commit_ts: Timestamp::ZERO, value: Some(value.into()), expire_at: None };
        assert!(writer.push(row).is_none());
    }
    let index = serde_json::to_string(&writer.finish().index).unwrap();
    assert!(index.contains(r#","longest":[3,7]},"#) && index.contains(r#","longest":[1,1]}]"#), "{index}");
}

#[test]
fn version_1_has_its_golden_bytes() {
    let at = Timestamp::from_raw((1 << 53) + 1);
    let key = Bytes::from_static(b"k\0\xff");
    let rows = [
        Row { key: key.clone(), commit_ts: at, value: None, expire_at: None },
        Row { key, commit_ts: Timestamp::from_raw(1), value: Some(Bytes::new()), expire_at: None },
        Row { key: "l".into(), commit_ts: at, value: Some("v".into()), expire_at: Some(Timestamp::MAX) },
    ];
    let part = write(&rows, Sizes { block_bytes: 20, part_bytes: 50 }).remove(0);
    let job =
        BackupJob { parent: Some(id("a")), splits: vec!["k".into()], ..BackupJob::new(id("b"), "c".to_owned(), at) };
    let settings =
        Some(Settings { access: "\n\0".into(), balance: [("mode".into(), "full".into())].into(), adopt: false });
    let parts = vec![Part::decode(part.clone().into(), &Default::default()).unwrap().entry];
    let manifest = Manifest::new(job.clone(), parts, settings, &Default::default());
    let restore =
        RestoreJob { id: id("r"), target: Interval::point("t"), all_keyspaces: false, ..restore_job(&job, "d") };
    let facts = vec![
        Fact::Begun(job),
        Fact::Complete { id: id("b"), summary: manifest.summary(&manifest.encode()) },
        Fact::Retired(id("a")),
        Fact::RestoreBegun(restore),
        Fact::RestoreProgress { id: id("r"), rows: 7 },
        Fact::RestoreComplete(id("r")),
    ];
    assert_eq!((&part[..], &read(PART)[..]), (PART, &rows[..]));
    assert_eq!(manifest.encode(), MANIFEST);
    assert_eq!(Manifest::decode(MANIFEST), Ok(manifest));
    assert_eq!(serde_json::to_string(&facts).unwrap(), FACTS);
    assert_eq!(serde_json::from_str::<Vec<Fact>>(FACTS).unwrap(), facts);
}

#[test]
fn keyspaces_have_their_golden_bytes_and_span_numbers() {
    let text = include_str!("golden/facts-keyspaces-1");
    let facts: Vec<Fact> = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&facts).unwrap(), text);
    let Fact::Begun(job) = &facts[0] else { panic!("{facts:?}") };
    let spans = job.spans().unwrap().into_iter().map(|(of, keys)| format!("{} {keys}", of.map_or(0, |of| of.id)));
    assert_eq!(spans.collect::<Vec<_>>(), ["0 [, ∞)", "2 [, m)", "2 [m, ∞)"]);
}

#[test]
fn a_history_and_hidden_bounds_have_their_golden_bytes() {
    let text = include_str!("golden/facts-history-1");
    let Fact::Begun(mut job) = serde_json::from_str::<Vec<Fact>>(text).unwrap().remove(0) else { panic!("{text}") };
    assert_eq!(job.history().unwrap().ancestors[0].descent, drover_client::Descent::Promotion);
    job.open_bounds(&BoundsKey::new(&[8; 32]).identity());
    assert!(job.hides_range() && !job.is_whole() && job.spans().is_none());

    let key = BoundsKey::new(&[7; 32]);
    job.open_bounds(&key.identity());
    let spans = job.spans().unwrap().into_iter().map(|(_, keys)| keys.to_string());
    assert_eq!(spans.collect::<Vec<_>>(), ["[a, m)", "[m, z)", "[a, k)", "[k, z)"]);
    assert_eq!((&job.keyspaces[0].prefix[..], &job.range_digest), (&b"p/"[..], &Some(key.digest(&job.range))));
    assert_eq!(serde_json::to_string(&[Fact::Begun(job.stored())]).unwrap(), text);
}

#[test]
fn limits_have_their_golden_bytes() {
    let limits = Limits { quotas: [("q".into(), 7)].into(), without_history: vec!["e".into()], feeds: Vec::new() };
    let mut settings = Manifest::decode(MANIFEST).unwrap().settings.unwrap();
    assert_eq!(Limits::read(&settings.access), Ok(None));
    limits.clone().add_to(&mut settings);
    assert_eq!(settings.access, &b"\n\0\xa2\x06\x0a\x0a\x05\x0a\x01q\x10\x07\x12\x01e"[..]);
    assert_eq!(Limits::read(&settings.access), Ok(Some(limits)));
}

#[test]
fn a_served_keyspace_has_its_golden_bytes() {
    let text = include_str!("golden/served-1");
    let keyspace: crate::Keyspace = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&keyspace).unwrap(), text);
    assert_eq!(keyspace.revisions().unwrap().revision("1001.0".parse().unwrap()), 137);
    assert!(serde_json::from_str::<crate::Keyspace>(&text.replace(":512", ":0")).is_err());

    let text = include_str!("golden/served-version-1");
    let served: super::served::Served = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&served).unwrap(), text);
}

#[test]
fn the_golden_encrypted_backup_decrypts() {
    let file = &include_bytes!("golden/part-encrypted-1")[..];
    let mut identities = crate::Identities::default();
    identities.add(include_str!("golden/identity")).unwrap();
    let Part { index, entry, .. } = Part::decode(file.into(), &identities).unwrap();
    let rows = index.blocks[0].decode(&file[entry.index_bytes as usize..], &identities).unwrap();
    assert_eq!(Vec::from_iter(rows.into_iter().filter_map(|row| row.value)), ["Ada", "Zoe"]);
    assert_eq!(index.blocks[0].keys.start(), "user/1");

    let file = &include_bytes!("golden/manifest-encrypted-1")[..];
    let manifest = Manifest::decode(file).unwrap();
    assert_eq!(manifest.encode(), file);
    assert_eq!(manifest.parts, [entry]);
    assert!(manifest.read_settings(&identities).unwrap().unwrap().balance.contains_key("mode"));
}

#[test]
fn notes_have_their_golden_bytes() {
    let text = include_str!("golden/notes-1");
    let notes: Vec<super::note::Note> = serde_json::from_str(text).unwrap();
    assert_eq!(serde_json::to_string(&notes).unwrap(), text);
}

#[test]
fn unknown_versions_and_fields_are_refused() {
    let text = std::str::from_utf8(MANIFEST).unwrap();
    assert!(Manifest::decode(text.replace(" 0001 ", " 0002 ").as_bytes()).unwrap_err().contains("version 2"));
    let grow = |json: &str| json.replace("\"parent\"", "\"cipher\":\"k\",\"parent\"");
    let grown = envelope::wrap(manifest::KIND, grow(text.split_once('\n').unwrap().1).as_bytes());
    assert!(Manifest::decode(&grown).unwrap_err().contains("newer release"));
    for facts in [grow(FACTS), FACTS.replace("begun.1", "begun.2")] {
        assert!(serde_json::from_str::<Vec<Fact>>(&facts).is_err());
    }
}

#[test]
fn an_id_is_a_time_and_never_a_path() {
    assert_eq!(Id::new("86401000.5".parse().unwrap(), 10), id("19700102-000001-0000000a"));
    assert!(Id::new(Timestamp::MAX, 0).to_string().parse::<Id>().is_ok());
    for bad in ["", "..", "a/b"] {
        assert!(serde_json::from_value::<Id>(bad.into()).is_err(), "{bad}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn rows_survive_any_cut_into_parts(
        rows in prop::collection::btree_map(
            prop::collection::vec(any::<u8>(), 1..4), any::<(u64, Option<Vec<u8>>, Option<u64>)>(), 0..20),
        block_bytes in 1..200usize,
        part_bytes in 1..600usize,
    ) {
        let rows: Vec<_> = rows.into_iter().map(|(key, (commit_ts, value, expire_at))| Row {
            key: key.into(),
            commit_ts: Timestamp::from_raw(commit_ts),
            value: value.map(Bytes::from),
            expire_at: expire_at.map(Timestamp::from_raw),
        }).collect();
        let files = write(&rows, Sizes { block_bytes, part_bytes });
        prop_assert_eq!(files.iter().flat_map(|file| read(file)).collect::<Vec<_>>(), rows);
    }
}

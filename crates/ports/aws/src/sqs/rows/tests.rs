use proptest::prelude::*;

use super::*;
use crate::sqs::fuzzing::{HANDLE, VALUES};
use crate::sqs::name::Name;
use crate::sqs::receipt::Receipt;

const GENERATION: Generation = Generation(*b"12345678");
const TOKEN: Token = Token(*b"abcdefgh");
const DUE: Due = Due { at_ms: 2, sequence: Sequence(3) };

fn queue() -> Name {
    Name::new("q").unwrap()
}

#[track_caller]
fn assert_golden<T: Field>(value: T, bytes: &'static [u8]) {
    assert_eq!(encode(&value), bytes);
    assert_eq!(encode(&decode::<T>(&bytes.into()).unwrap()), bytes);
    assert!((0..bytes.len()).all(|length| decode::<T>(&bytes[..length].into()).is_err()));
    assert!(decode::<T>(&[bytes, b"\0"].concat().into()).is_err());
    assert!(decode::<T>(&[b"\x02", &bytes[1..]].concat().into()).is_err());
}

#[test]
fn metadata_and_tags_keep_their_bytes() {
    let settings = Settings {
        delay_s: 7,
        retention_s: 8,
        wait_s: 9,
        deduplicates_content: true,
        redrive: Some(Redrive { target_arn: "d".into(), max_receives: 10 }),
        allowed_sources: Some(Sources { all: false, arns: vec!["s".into()] }),
        ..Settings::default()
    };
    let generation = GENERATION;
    let next = Sequence(300);
    assert_golden(
        QueueMeta { generation, next, floor: DUE, ceiling_ms: 4, created_ms: 5, modified_ms: 6, settings },
        VALUES[0],
    );
    assert_golden::<Tags>(vec![("k".into(), "v".into())], VALUES[1]);
}

#[test]
fn the_values_of_a_generation_keep_their_bytes() {
    let id = *b"0123456789abcdef";
    let group = Some("g".to_owned());
    let message = Message {
        id,
        sent_ms: 2,
        sender: "u".into(),
        group: group.clone(),
        deduplication_id: Some("d".into()),
        source: None,
        system_attributes: Vec::new(),
        attributes: vec![Attribute { name: "n".into(), data_type: "String".into(), value: "v".into() }],
        body: "hi".into(),
        earlier: EarlierReceives(0),
    };
    assert_golden(message, VALUES[2]);
    let letter = Message { earlier: EarlierReceives(3), ..decode(&VALUES[2].into()).unwrap() };
    assert_eq!(encode(&letter), [VALUES[2], b"\x03"].concat());
    let delivery =
        Delivery { token: TOKEN, count: 2, first_received_ms: 3, received_ms: 4, until_ms: 5, expiry_ms: 6, group };
    assert_golden(delivery, VALUES[3]);
    let group = Group {
        id: "g".into(),
        due: DUE,
        first: Sequence(4),
        last: Sequence(5),
        count: 6,
        first_expiry_ms: 7,
        last_expiry_ms: 8,
        delayed_until_ms: 9,
        held: vec![(Sequence(10), 11)],
    };
    assert_golden(group, VALUES[4]);
    assert_golden(Sent { id, sequence: Sequence(2) }, VALUES[5]);
    assert_golden::<Attempt>(vec![(Sequence(2), TOKEN)], VALUES[6]);
    assert_golden(true, b"\x01\x01");
    assert_golden(300u64, b"\x01\xac\x02");
}

#[test]
fn tasks_keep_their_keys_and_bytes() {
    let task = Task {
        id: *b"0123456789abcdef",
        status: Status::Failed("f".into()),
        destination: Some("d".into()),
        rate: Some(2),
        started_ms: 3,
        total: 4,
        moved: 5,
        end: Sequence(6),
        cursor: "c".into(),
        stamp: Some(TOKEN),
        next_ms: 7,
    };
    assert_golden(vec![task], VALUES[7]);
    assert_golden(vec![Status::Running, Status::Completed, Status::Cancelled], b"\x01\x03\0\x01\x02");
    assert_eq!([tasks_key(&queue()), moving_key(&queue())], ["q\0\x01m", "\0\0mq\0\x01"]);
}

#[test]
fn keys_keep_their_bytes_and_the_sweeper_finds_their_generation() {
    let keys = Keys::new(&queue(), GENERATION);
    let meta = "q\0\x01";
    let prefix = "q\0\x01g12345678";
    for (key, suffix) in [
        (keys.body(Sequence(3)), "b\0\0\0\0\0\0\0\x03"),
        (keys.delivery(Sequence(3)), "s\0\0\0\0\0\0\0\x03"),
        (keys.due(DUE), "d\0\0\0\0\0\0\0\x02\0\0\0\0\0\0\0\x03"),
        (keys.group("x"), "gx\0"),
        (keys.member("x", Sequence(3)), "mx\0\0\0\0\0\0\0\0\x03"),
        (keys.sent("x", "y"), "ux\0y"),
        (keys.attempt("x"), "ax"),
        (keys.returned(*b"0123456789abcdef"), "v0123456789abcdef"),
    ] {
        assert_eq!(key, format!("{prefix}{suffix}"));
        assert_eq!(generation_of(&key), Some((meta.into(), prefix.into())));
    }
    for (key, bytes) in [(meta_key(&queue()), meta), (tags_key(&queue()), "q\0\x01t")] {
        assert_eq!((generation_of(&key), key), (None, bytes.into()));
    }
    assert!(is_live(prefix.as_bytes(), VALUES[0].into()));
    assert!(!is_live(b"q\0\x01g87654321", VALUES[0].into()));
    assert!(is_live(prefix.as_bytes(), "damaged".into()));
}

#[test]
fn a_receipt_keeps_its_text_and_belongs_to_one_queue() {
    let receipt = Receipt { generation: GENERATION, sequence: Sequence(3), token: TOKEN };
    assert_eq!(receipt.handle(&queue()), HANDLE);
    assert_eq!(Receipt::parse(HANDLE, &queue()), Some(receipt));
    assert_eq!(Receipt::parse(HANDLE, &Name::new("r").unwrap()), None);
    assert_eq!(Receipt::parse(&HANDLE.replacen('A', "B", 1), &queue()), None);
}

proptest! {
    #[test]
    fn a_scan_resumes_at_any_key_without_skipping_or_repeating_a_row(
        kept in 7..=16usize,
        tail in prop::collection::vec(0..5u8, 0..3),
        at_ms in 1..4u64,
        sequence in 0..6u64,
    ) {
        let keys = Keys::new(&queue(), GENERATION);
        let row = Due { at_ms, sequence: Sequence(sequence) };
        let key = keys.due(DUE);
        let boundary = [&key[..key.len() - 16 + kept], &tail].concat();
        let floor: Due = decode(&encode(&keys.due_at(&boundary))).unwrap();
        prop_assert_eq!(row >= floor, keys.due(row) >= boundary);
    }
}

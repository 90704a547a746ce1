use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;
use crate::op::Batch;
use crate::replay::fold;
use crate::state::State;
use crate::{Int, IntMap, List, Map, Scalar, Set, fuzzing};

const SEGMENT: &[u8] = include_bytes!("golden/segment-1.json").trim_ascii_end();
const ROLLUP: &[u8] = include_bytes!("golden/rollup-1.json").trim_ascii_end();
const NAME: SegmentName = SegmentName { millis: 1_700_000_000_000, writer: WriterId(0xabc), seq: 1 };

fn every_op() -> Segment {
    let scalar = Scalar::<f64>::new("scalar");
    let int = Int::new("int");
    let set = Set::<Value>::new("set");
    let ints = IntMap::<String>::new("ints");
    let map = Map::<u64, ()>::new("map");
    let ops = [
        vec![scalar.delete(), scalar.set(&0.1)],
        vec![int.set(1 << 53), int.add(1), int.mul(-2), int.div(2)],
        vec![set.add(&json!({"b": [{"z": 1, "y": 2}], "a": 1e30})), set.remove(&Value::Null)],
        vec![ints.set("k", 1), ints.add("k", 2), ints.mul("k", 5), ints.div("k", 2), ints.delete("l")],
        vec![map.set(&u64::MAX, &()), map.delete(&0), List::<String>::new("list").append("ä\n")],
    ];
    Segment { name: NAME, ops: Batch::new(ops.concat()).unwrap().ops }
}

#[test]
fn a_segment_has_its_golden_bytes() {
    assert_eq!(str::from_utf8(&every_op().encode()), str::from_utf8(SEGMENT));
    assert_eq!(Segment::decode("", SEGMENT).unwrap(), every_op());
}

#[test]
fn a_rollup_has_its_golden_bytes() {
    let seeded =
        Rollup { generation: 1, state: State::from_legacy(br#"{"old": [1, 2]}"#).unwrap(), ..Rollup::default() };
    let rollup = fold(&seeded, &[every_op().into()]);
    assert_eq!(str::from_utf8(&rollup.encode()), str::from_utf8(ROLLUP));
    assert_eq!(Rollup::decode("", ROLLUP).unwrap(), rollup);
}

fn truncations_and_bit_flips(bytes: &[u8]) -> impl Iterator<Item = Vec<u8>> {
    let flip = |bit: usize| {
        let mut flipped = bytes.to_vec();
        flipped[bit / 8] ^= 1 << (bit % 8);
        flipped
    };
    (0..bytes.len()).map(|end| bytes[..end].to_vec()).chain((0..bytes.len() * 8).map(flip))
}

#[test]
fn every_truncation_and_bit_flip_is_detected() {
    assert!(truncations_and_bit_flips(SEGMENT).all(|bytes| Segment::decode("", &bytes).is_err()));
    assert!(truncations_and_bit_flips(ROLLUP).all(|bytes| Rollup::decode("", &bytes).is_err()));
}

#[test]
fn an_unknown_format_op_or_field_is_unsupported() {
    let segment = |rest| seal(&format!(r#"{{"name":"{NAME}",{rest}}}"#));
    let cases = [
        (br#"{"format":2}"#.to_vec(), "format 2"),
        (segment(r#""ops":[["a",{"list_pop":1}]]"#), "list_pop"),
        (segment(r#""ops":[],"expires":1"#), "expires"),
    ];
    for (bytes, cause) in cases {
        let error = Segment::decode("", &bytes).unwrap_err();
        std::assert_matches!(&error, Error::Unsupported { reason, .. } if reason.contains(cause));
    }
}

#[test]
fn a_name_has_one_spelling_and_rises_when_the_clock_falls() {
    let text = NAME.to_string();
    for bad in [&text[1..], &text.to_uppercase(), &format!("{text}-1"), &SegmentName { seq: 0, ..NAME }.to_string()] {
        assert_eq!(SegmentName::parse(bad), None, "{bad}");
    }
    assert!(NAME.next(0) > NAME);
}

#[test]
fn the_fuzz_target_accepts_its_seeds() {
    let seeds = fuzzing::objects();
    assert!(seeds.iter().all(|seed| fuzzing::object(seed)));
    let body = |seed: &[u8]| seal(str::from_utf8(seed).unwrap());
    assert!(Segment::decode("", &body(&seeds[0])).is_ok() && Rollup::decode("", &body(&seeds[1])).is_ok());
    let mutated = seeds.iter().flat_map(|seed| truncations_and_bit_flips(seed));
    assert!(mutated.filter(|bytes| fuzzing::object(bytes)).count() > 0);
}

proptest! {
    #[test]
    fn names_round_trip_and_sort_like_their_text(fields: [(u8, u128, u32); 2]) {
        let [a, b] = fields.map(|(millis, writer, seq)| {
            SegmentName { millis: millis.into(), writer: WriterId(writer), seq: u64::from(seq) + 1 }
        });
        prop_assert_eq!(SegmentName::parse(&a.to_string()), Some(a));
        prop_assert_eq!(a.cmp(&b), a.to_string().cmp(&b.to_string()));
    }

    #[test]
    fn values_survive_a_segment_and_a_rollup(value: (i64, u64, f64, f32, Option<String>)) {
        let ops = Batch::new(Scalar::<(i64, u64, f64, f32, Option<String>)>::new("a").set(&value)).unwrap().ops;
        let segment = Segment::decode("", &Segment { name: NAME, ops }.encode()).unwrap();
        let rollup = Rollup::decode("", &fold(&Rollup::default(), &[segment.into()]).encode()).unwrap();
        prop_assert_eq!(rollup.state.get::<Json>("a").unwrap().parse().ok(), Some(value));
    }
}

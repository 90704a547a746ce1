//! The entry point of the fuzz target. Not part of the API.

use crate::format::{Rollup, Segment, SegmentName, seal};
use crate::state::{Entries, Members, State};

/// Decodes the bytes as every kind of object and as a name. Returns whether any decoder accepts them.
///
/// # Panics
/// If an accepted object does not round-trip.
pub fn object(bytes: &[u8]) -> bool {
    let text = String::from_utf8_lossy(bytes);
    let legacy = State::from_legacy(bytes).map(check_state).is_ok();
    // Mutated input would almost never have the right checksum, so it is also tried as a body.
    sealed(bytes) | sealed(&seal(&text)) | legacy | SegmentName::parse(&text).is_some()
}

/// Returns valid inputs.
pub fn objects() -> Vec<Vec<u8>> {
    let name = format!("{:020}-{:032x}-{:020}", 7, 10, 1);
    let ops = r#"["a",{"int":{"div":-1}}],["a",{"map_set":[[1],null]}],["b",{"int_map":["k",{"mul":3}]}]"#;
    vec![
        format!(r#"{{"name":"{name}","ops":[{ops}]}}"#).into(),
        format!(r#"{{"generation":2,"folded":{{"{:032x}":1}},"state":{{"a":{{"set":[1.5]}}}}}}"#, 10).into(),
        Rollup { generation: 1, ..Rollup::default() }.encode(),
        br#"{"a":[{"y":1,"x":2}],"b":{"k":1}}"#.into(),
        name.into(),
    ]
}

fn sealed(bytes: &[u8]) -> bool {
    if let Ok(segment) = Segment::decode("segment", bytes) {
        let mut state = State::default();
        state.apply(&segment.ops);
        check_state(state);
        assert_eq!(Segment::decode("segment", &segment.encode()).ok(), Some(segment));
        return true;
    }
    Rollup::decode("rollup", bytes).map(check_rollup).is_ok()
}

fn check_state(state: State) {
    // Reading a legacy field parses it.
    state.get::<Members>("a");
    state.get::<Entries<i64>>("b");
    check_rollup(Rollup { generation: 1, state, ..Rollup::default() });
}

fn check_rollup(rollup: Rollup) {
    assert_eq!(Rollup::decode("rollup", &rollup.encode()).ok(), Some(rollup));
}

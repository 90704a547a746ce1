//! Fuzz entry points and seed inputs for the rows. Not part of the API.

use super::index::node as index;
use super::tree::Node;
use super::{KeyMeta, Kind};
use crate::commands::hyperloglog::Sketch;
use crate::redeliver::layout::{RecordKey, Segment, decode_directory, encode_directory};

/// Whether the bytes are the value of a metadata row, of a node in the generation `NODENODE`, or, after `RANK`, of a
/// row of an index.
///
/// # Panics
/// If a collection does not survive a round trip.
pub fn meta(bytes: &[u8]) -> bool {
    if let Some(row) = bytes.strip_prefix(b"RANK") {
        let node = index::Node::decode(row.to_vec().into());
        let log = index::decode_log(row.to_vec().into());
        assert_eq!(node.as_ref().and_then(|node| index::Node::decode(node.encode())), node);
        assert!(log.as_deref().and_then(index::encode_log).is_none_or(|row| index::decode_log(row) == log));
        return node.is_some() || log.is_some();
    }
    if let Some(generation @ b"NODENODE") = bytes.first_chunk() {
        let Some(node) = Node::decode(generation, bytes.to_vec().into()) else { return false };
        assert_eq!(Node::decode(generation, node.encode(generation)), Some(node));
        return true;
    }
    let Ok(meta) = KeyMeta::decode(bytes.to_vec().into(), None) else { return false };
    let Ok((type_state, elements)) = meta.collection() else { return meta.kind() == Kind::String };
    assert_eq!(
        KeyMeta::of_collection(meta.kind(), &type_state, &elements, None).collection(),
        Ok((type_state, elements))
    );
    true
}

/// Seeds for [`meta`]: a string, a small hash, a large list, a set with long members, its branch, and an index.
pub fn metas() -> Vec<Vec<u8>> {
    let list = b"\x13\x02\0\x80\x0112345678\x01\x01a\x02bc\xac\x02\x07";
    let set = b"\x32\x0012345678\x80\x02\x09\0\x01\x01a\x02bc\xac\x02\x07";
    let branch = b"NODENODE\0\x01abcdefgh\0\x01a\x01b\x02\0";
    let node = b"RANK\0\x40\0\x01s\x07\0";
    let log = b"RANK\x01\x01a\x02\x01b\0";
    vec![
        b"\0ab".to_vec(),
        b"\x01\0\0\x01v\x02ab\0".to_vec(),
        list.to_vec(),
        set.to_vec(),
        branch.to_vec(),
        node.to_vec(),
        log.to_vec(),
    ]
}

/// Whether the bytes are a directory, an index key or a record's key of popped elements.
///
/// # Panics
/// If they do not survive a round trip.
pub fn popped(bytes: &[u8]) -> bool {
    let copies = [
        decode_directory(bytes).map(|entries| encode_directory(&entries)),
        Segment::decode(bytes, "q".into()).map(|segment| segment.index_key()),
        RecordKey::decode(bytes).map(|key| key.encode()),
    ];
    assert!(copies.iter().flatten().all(|copy| copy[..] == *bytes));
    copies.iter().any(Option::is_some)
}

/// Seeds for [`popped`].
pub fn popped_rows() -> Vec<Vec<u8>> {
    vec![vec![7; 32], b"\0\0p12345678abcdefgh".to_vec(), vec![1; 40]]
}

/// Whether the bytes are a HyperLogLog. A dense one is repeated to its full length, which a fuzzer's input lacks.
///
/// # Panics
/// If its registers do not survive a round trip.
pub fn hyperloglog(bytes: &[u8]) -> bool {
    let repeated = || bytes.iter().copied().cycle().take(12_304).collect::<Vec<_>>();
    let Ok(mut sketch) = Sketch::decode(bytes).or_else(|_| Sketch::decode(&repeated())) else { return false };
    assert!(sketch.count() >= 0);
    sketch.add(bytes);
    assert_eq!(Sketch::decode(&sketch.encode()).map(|copy| copy.registers), Ok(sketch.registers));
    true
}

/// Seeds for [`hyperloglog`]: a sparse and a dense one.
pub fn hyperloglogs() -> Vec<Vec<u8>> {
    vec![[&b"HYLL\x01"[..], &[0; 11], b"\x03\x87\x7f\xf7"].concat(), b"HYLL\0\x33".to_vec()]
}

//! Counts the list items of an encoded message.

use std::collections::BTreeMap;

use prost::{DecodeError, Message};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorSet};

use super::{Encoded, next_field};

/// The deepest nesting of messages that contain lists.
pub const MAX_DEPTH: usize = 64;

/// Why the items of a message were not counted to the end.
#[derive(Debug, PartialEq, Eq)]
pub enum CountError {
    /// The message exceeds the limit on items, or [`MAX_DEPTH`].
    TooMany,
    /// The bytes are not protobuf.
    Malformed(DecodeError),
}

/// The [`Shape`] of each message type of a protocol.
pub struct Shapes {
    /// The full names of the types, in ascending order.
    names: Vec<String>,
    /// For each name, the fields that are lists or can contain one.
    fields: Vec<Vec<Field>>,
}

/// Where the lists of one message type are.
#[derive(Clone, Copy)]
pub struct Shape<'a> {
    all: &'a Shapes,
    index: usize,
}

struct Field {
    number: u32,
    is_list: bool,
    kind: Kind,
}

/// What a field's length-delimited value holds.
enum Kind {
    /// One string of bytes.
    Bytes,
    /// One message of the type with this index.
    Message(usize),
    /// Packed varints.
    Varints,
    /// Packed numbers of this many bytes each.
    Fixed(usize),
}

impl Shapes {
    /// Reads encoded `FileDescriptorSet`s.
    ///
    /// # Panics
    /// If one is malformed, or a field has a message type that none of them defines.
    pub fn new(descriptors: &[&[u8]]) -> Self {
        let mut types = BTreeMap::new();
        for encoded in descriptors {
            for file in FileDescriptorSet::decode(*encoded).expect("the build encodes the descriptors").file {
                collect_types(&format!(".{}", file.package()), &file.message_type, &mut types);
            }
        }
        let names: Vec<String> = types.keys().cloned().collect();
        let fields_of = |described: &Vec<_>| Vec::from_iter(described.iter().map(|field| Field::new(field, &names)));
        let mut fields: Vec<Vec<Field>> = types.values().map(fields_of).collect();
        retain_paths_to_lists(&mut fields);
        Self { names, fields }
    }

    /// The shape of the type with this full name, such as `.drover.v1.GetRequest`.
    pub fn get(&self, name: &str) -> Option<Shape<'_>> {
        Some(Shape { all: self, index: index_of(&self.names, name)? })
    }
}

impl Shape<'_> {
    /// Counts the list items in `message`, and stops as soon as they exceed `limit`. It does not allocate, and reads
    /// nothing of a type that has no lists, so success does not mean that the message is valid.
    ///
    /// # Errors
    /// The message must then not be decoded.
    pub fn count_items(self, message: &[u8], limit: usize) -> Result<usize, CountError> {
        self.count_at(message, 0, limit)
    }

    fn count_at(self, mut message: &[u8], depth: usize, limit: usize) -> Result<usize, CountError> {
        let fields = &self.all.fields[self.index];
        if fields.is_empty() {
            return Ok(0);
        }
        let mut items = 0;
        while let Some((number, value)) = next_field(&mut message).map_err(CountError::Malformed)? {
            let Some(field) = fields.iter().find(|field| field.number == number) else { continue };
            items += match (&field.kind, value) {
                (Kind::Message(_), _) if depth == MAX_DEPTH => return Err(CountError::TooMany),
                // A field that is no list may still occur many times. Its lists are then concatenated.
                (&Kind::Message(index), Encoded::Bytes(nested)) => {
                    usize::from(field.is_list) + Self { index, ..self }.count_at(nested, depth + 1, limit - items)?
                }
                // Only the last byte of a varint has its high bit clear.
                (Kind::Varints, Encoded::Bytes(packed)) => packed.iter().filter(|byte| **byte < 0x80).count(),
                (Kind::Fixed(width), Encoded::Bytes(packed)) => packed.len() / width,
                _ => 1,
            };
            if items > limit {
                return Err(CountError::TooMany);
            }
        }
        Ok(items)
    }
}

impl Field {
    fn new(described: &FieldDescriptorProto, names: &[String]) -> Self {
        let kind = match described.r#type() {
            Type::String | Type::Bytes => Kind::Bytes,
            Type::Message => Kind::Message(index_of(names, described.type_name()).expect("every type is described")),
            Type::Int32 | Type::Int64 | Type::Uint32 | Type::Uint64 | Type::Sint32 | Type::Sint64 => Kind::Varints,
            Type::Bool | Type::Enum => Kind::Varints,
            Type::Float | Type::Fixed32 | Type::Sfixed32 => Kind::Fixed(4),
            Type::Double | Type::Fixed64 | Type::Sfixed64 => Kind::Fixed(8),
            Type::Group => unreachable!("proto3 has no groups"),
        };
        Self { number: described.number().unsigned_abs(), is_list: described.label() == Label::Repeated, kind }
    }

    /// Whether it is a list or can contain one. `has_lists` says that of each message type.
    fn leads_to_list(&self, has_lists: &[bool]) -> bool {
        self.is_list || matches!(self.kind, Kind::Message(index) if has_lists[index])
    }
}

fn index_of(names: &[String], name: &str) -> Option<usize> {
    names.binary_search_by(|other| other.as_str().cmp(name)).ok()
}

/// Adds `messages` and their nested types, which include the entries of maps, under their full names.
fn collect_types(scope: &str, messages: &[DescriptorProto], types: &mut BTreeMap<String, Vec<FieldDescriptorProto>>) {
    for message in messages {
        let name = format!("{scope}.{}", message.name());
        collect_types(&name, &message.nested_type, types);
        types.insert(name, message.field.clone());
    }
}

/// Drops the fields that cannot add an item, so that a count skips them. Types may be recursive, so this searches for
/// a fixed point.
fn retain_paths_to_lists(types: &mut [Vec<Field>]) {
    let mut has_lists = vec![false; types.len()];
    loop {
        let found = types.iter().map(|fields| fields.iter().any(|field| field.leads_to_list(&has_lists)));
        let found: Vec<bool> = found.collect();
        if found == has_lists {
            break;
        }
        has_lists = found;
    }
    for fields in types {
        fields.retain(|field| field.leads_to_list(&has_lists));
    }
}

#[cfg(test)]
mod tests {
    use std::sync::LazyLock;

    use bytes::Bytes;
    use drover_wire::proto::{DESCRIPTORS, v1};

    use super::*;

    static SHAPES: LazyLock<Shapes> = LazyLock::new(|| Shapes::new(&[DESCRIPTORS]));

    fn count(name: &str, message: &[u8], limit: usize) -> Result<usize, CountError> {
        SHAPES.get(&format!(".drover.v1.{name}")).unwrap().count_items(message, limit)
    }

    #[test]
    fn items_are_counted_in_plain_nested_and_packed_lists_and_in_maps() {
        let put = v1::mutation::Update::Put(v1::PutUpdate::default());
        let commit = v1::TxnCommitRequest {
            mutations: vec![v1::Mutation { key: "k".into(), update: Some(put) }; 2],
            read_keys: vec![Bytes::new(); 3],
            read_ranges: vec![v1::KeyRange::default(); 4],
            ..Default::default()
        };
        let call = v1::SessionCall { id: 1, call: Some(v1::session_call::Call::Commit(commit.clone())) };
        let nodes = v1::CreateGroupRequest { node_ids: vec![0, 300, u64::MAX], ..Default::default() };
        let options = ["a", "b"].map(|name| (name.to_owned(), String::new())).into();
        let merge = v1::PlanMergeRequest { options, ..Default::default() };
        for (name, message, items) in [
            ("TxnCommitRequest", commit.encode_to_vec(), 9),
            ("SessionRequest", v1::SessionRequest { calls: vec![call; 2] }.encode_to_vec(), 20),
            ("CreateGroupRequest", nodes.encode_to_vec(), 3),
            ("PlanMergeRequest", merge.encode_to_vec(), 2),
        ] {
            assert_eq!(count(name, &message, items), Ok(items), "{name}");
            assert_eq!(count(name, &message, items - 1), Err(CountError::TooMany), "{name}");
        }
    }

    #[test]
    fn a_list_counts_in_full_if_its_message_is_sent_in_parts() {
        let get = v1::RunGet { keys: vec![Bytes::new(); 2], snapshot: false };
        let part = v1::RunRequest { step: Some(v1::run_request::Step::Get(get)), ..Default::default() };
        assert_eq!(count("RunRequest", &part.encode_to_vec().repeat(5), usize::MAX), Ok(10));
    }

    #[test]
    fn unknown_fields_are_skipped_and_a_truncated_message_is_refused() {
        // Field 15 as a varint, as bytes, as a group and as 32 bits, and then one key.
        let message = b"\x78\x01\x7a\x02\x0a\x00\x7b\x0a\x00\x7c\x7d\x0a\x00\x0a\x00\x0a\x01k";
        assert_eq!(count("BatchGetRequest", message, 9), Ok(1));
        assert_eq!(v1::BatchGetRequest::decode(&message[..]).unwrap().keys, ["k"]);
        std::assert_matches!(count("BatchGetRequest", &message[..message.len() - 1], 9), Err(CountError::Malformed(_)));
    }

    #[test]
    fn a_type_without_lists_is_not_read() {
        for name in ["GetRequest", "PutRequest", "CompareAndSetRequest"] {
            assert_eq!(count(name, b"\xff", 0), Ok(0), "{name}");
        }
    }
}

//! Divides an encoded response at its placeholders, and corrects the lengths of the messages around them.

use bytes::Bytes;
use drover_kit::socket::grpc::HEADER_BYTES;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint, message};

use super::{LongResponse, Part};
use crate::pb;
use crate::schema::{Encoded, Kind, Schema, next_field};

/// The parts of a gRPC message, with its header.
pub(super) fn parts(long: &LongResponse) -> Vec<Part> {
    let splicer = Splicer { long, key_value: Schema::named("KeyValue") };
    let (parts, length) =
        splicer.message(long.schema, &long.message[HEADER_BYTES..]).expect("a long response has a placeholder");
    let length = u32::try_from(length).expect("a call defers at most 2 GiB");
    std::iter::once(Part::Encoded([&[0][..], &length.to_be_bytes()].concat().into())).chain(parts).collect()
}

/// Parts and their total length, or `None` for bytes without a placeholder.
type Spliced = Option<(Vec<Part>, usize)>;

struct Splicer<'a> {
    long: &'a LongResponse,
    key_value: &'static Schema,
}

impl Splicer<'_> {
    fn message(&self, schema: &Schema, whole: &[u8]) -> Spliced {
        let mut rest = whole;
        let mut parts = Vec::new();
        let mut length = whole.len();
        let mut copied = 0;
        let mut start = 0;
        let unchanged = |bytes: &[u8]| (!bytes.is_empty()).then(|| Part::Encoded(self.long.message.slice_ref(bytes)));
        while let Some((number, value)) = next_field(&mut rest).expect("prost encoded the message") {
            let end = whole.len() - rest.len();
            if let (Some(Kind::Message(nested)), Encoded::Bytes(bytes)) =
                (schema.field(number).map(|field| &field.kind), value)
                && let Some((replacement, bytes)) = self.field(number, nested.get(), bytes)
            {
                parts.extend(unchanged(&whole[copied..start]).into_iter().chain(replacement));
                copied = end;
                length = length + bytes - (end - start);
            }
            start = end;
        }
        (copied > 0).then(|| (parts.into_iter().chain(unchanged(&whole[copied..])).collect(), length))
    }

    fn field(&self, number: u32, schema: &Schema, value: &[u8]) -> Spliced {
        if std::ptr::eq(schema, self.key_value) {
            let kv = pb::KeyValue::decode(self.long.message.slice_ref(value)).expect("prost encoded the message");
            let index = kv.key.is_empty().then(|| kv.version as usize - 1)?;
            let rows = Part::Rows(index, Box::new(move |kvs| encode_list(number, &kvs)));
            return Some((vec![rows], self.long.deferred[index].bytes));
        }
        let (mut parts, length) = self.message(schema, value)?;
        let mut header = Vec::new();
        encode_key(number, WireType::LengthDelimited, &mut header);
        encode_varint(length as u64, &mut header);
        let total = header.len() + length;
        parts.insert(0, Part::Encoded(header.into()));
        Some((parts, total))
    }
}

fn encode_list(number: u32, kvs: &[pb::KeyValue]) -> Bytes {
    let mut out = Vec::with_capacity(message::encoded_len_repeated(number, kvs));
    message::encode_repeated(number, kvs, &mut out);
    out.into()
}

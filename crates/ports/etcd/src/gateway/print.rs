//! Translates a response to JSON, with etcd's field names and 64-bit integers as strings.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use drover_kit::socket::grpc::HEADER_BYTES;
use prost::Message;

use crate::pb;
use crate::port::{LongResponse, Part};
use crate::schema::{Encoded, Kind, Schema, next_field};

/// Appends a `message` that prost encoded, which omits defaults and keeps the items of a list together.
pub(super) fn print(schema: &Schema, mut message: &[u8], out: &mut String) {
    out.push('{');
    let mut fields = std::iter::from_fn(|| next_field(&mut message).expect("prost encoded the message")).peekable();
    while let Some((number, value)) = fields.next() {
        let field = schema.field(number).expect("the message has this schema");
        out.extend(["\"", &field.name, if field.is_repeated { "\":[" } else { "\":" }]);
        print_value(&field.kind, value, out);
        while let Some((_, item)) = fields.next_if(|(next, _)| *next == number) {
            out.push(',');
            print_value(&field.kind, item, out);
        }
        out.extend(field.is_repeated.then_some(']'));
        out.extend(fields.peek().map(|_| ','));
    }
    out.push('}');
}

/// Prints a long response and splits the text at the placeholders for its deferred rows.
///
/// A text search finds them safely: a real `KeyValue` starts with `key` instead of `version`, and user data is in
/// base64.
pub(super) fn parts(long: &LongResponse) -> Vec<Part> {
    let mut text = String::new();
    print(long.schema, &long.message[HEADER_BYTES..], &mut text);
    let mut pieces = text.split(r#"{"version":""#);
    let encoded = |text: &str| Part::Encoded(text.to_owned().into());
    let mut parts = Vec::from_iter(pieces.next().map(encoded));
    for piece in pieces {
        let (number, rest) = piece.split_once("\"}").expect("a placeholder has no other field");
        let index = number.parse::<usize>().expect("a version is a number") - 1;
        parts.extend([Part::Rows(index, Box::new(list_printer())), encoded(rest)]);
    }
    parts
}

fn list_printer() -> impl FnMut(Vec<pb::KeyValue>) -> Bytes {
    let schema = Schema::named("KeyValue");
    let mut separator = "";
    move |kvs| {
        let mut text = String::new();
        for kv in kvs {
            text.push_str(std::mem::replace(&mut separator, ","));
            print(schema, &kv.encode_to_vec(), &mut text);
        }
        // Shrink the buffer, because only its length is charged to the memory budget.
        text.into_bytes().into_boxed_slice().into()
    }
}

fn print_value(kind: &Kind, value: Encoded<'_>, out: &mut String) {
    let mut quote = |text: &str| out.extend(["\"", text, "\""]);
    match (kind, value) {
        (Kind::Bool, Encoded::Varint(number)) => out.push_str(if number == 0 { "false" } else { "true" }),
        (Kind::Int64, Encoded::Varint(number)) => quote(&number.cast_signed().to_string()),
        (Kind::Uint64, Encoded::Varint(number)) => quote(&number.to_string()),
        (Kind::Enum(values), Encoded::Varint(number)) => {
            match values.iter().find(|(_, value)| i64::from(*value) == number.cast_signed()) {
                Some((name, _)) => quote(name),
                None => out.push_str(&number.cast_signed().to_string()),
            }
        }
        (Kind::Bytes, Encoded::Bytes(bytes)) => {
            out.push('"');
            STANDARD.encode_string(bytes, out);
            out.push('"');
        }
        (Kind::String, Encoded::Bytes(text)) => {
            out.push_str(&serde_json::Value::from(String::from_utf8_lossy(text)).to_string())
        }
        (Kind::Message(schema), Encoded::Bytes(message)) => print(schema.get(), message, out),
        _ => unreachable!("no response has a packed field"),
    }
}

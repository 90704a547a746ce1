//! Entry points for the fuzz targets. Each tries its input as the request of every method.

use crate::gateway::{Splitter, parse};
use crate::port::methods::{METHODS, Method};
use crate::schema::Schema;

const SEEDS: [(&str, &str); 4] = [
    (
        "RangeRequest",
        r#"{"key":"YQ==","rangeEnd":"_w","limit":1e1,"sort_order":"DESCEND","keys_only":true,"x":[null]}"#,
    ),
    (
        "TxnRequest",
        r#"{"compare":[{"target":2,"mod_revision":"7"}],"failure":[{"request_txn":{"success":[{"request_put":{}}]}}]}"#,
    ),
    ("WatchRequest", r#"{"create_request":{"key":"YQ==","filters":["NOPUT",1],"watch_id":-1}}"#),
    ("AuthenticateRequest", r#"{"name":"a\"}","password":"\u00e9"}"#),
];

fn methods() -> impl Iterator<Item = (&'static Method, &'static Schema)> {
    METHODS.iter().filter_map(|row| row.method().ok()).map(|method| (method, method.schemas().0))
}

/// Whether the bytes are a gRPC request.
pub fn grpc_request(bytes: &[u8]) -> bool {
    methods().filter(|(method, schema)| schema.measure(bytes).is_ok() && (method.decodes)(bytes)).count() > 0
}

/// Seeds for [`grpc_request`].
pub fn grpc_requests() -> Vec<Vec<u8>> {
    SEEDS.map(|(name, text)| parse(Schema::named(name), text.as_bytes()).expect("the seed is valid")).into()
}

/// Whether the bytes start with a request of the gateway. Its translation must then decode.
pub fn json_request(bytes: &[u8]) -> bool {
    let Ok(Some(end)) = Splitter::default().end_in(bytes) else { return false };
    let mut is_request = false;
    for (method, schema) in methods() {
        let Ok(message) = parse(schema, &bytes[..end]) else { continue };
        assert!((method.decodes)(&message), "the gateway wrote invalid protobuf");
        is_request |= schema.measure(&message).is_ok();
    }
    is_request
}

/// Seeds for [`json_request`].
pub fn json_requests() -> Vec<Vec<u8>> {
    SEEDS.map(|(_, text)| text.into()).into()
}

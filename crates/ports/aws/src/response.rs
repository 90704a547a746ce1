//! Formats responses. Does no I/O.

use hyper::Response;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::http::response::Builder;
use serde_json::{Value, json};

use crate::query::xml;
use crate::tree::{self, Mode};
use crate::{Dialect, Error, Reply};

const JSON: &str = "application/x-amz-json-1.0";
const XML: &str = "text/xml";

pub(crate) fn success(reply: Reply) -> Response<Vec<u8>> {
    finish(Builder::new(), JSON, request_id(), reply.0)
}

pub(crate) fn failure(dialect: Dialect, error: &Error) -> Response<Vec<u8>> {
    let name = error.name(dialect);
    let status = error.status(dialect);
    let mut head = Builder::new().status(status);
    if dialect == Dialect::Sqs {
        head = head.header("x-amzn-query-error", format!("{};{}", error.query_code(), fault(status)));
    }
    let namespace = namespace(dialect, name);
    let member = message_member(name);
    let message = Value::from(error.message());
    let last = format!(r#""__type":"{namespace}#{name}","{member}":{message}"#);
    finish(head, JSON, request_id(), [b"{", error.members(), last.as_bytes(), b"}"].concat())
}

pub(crate) fn xml_success(operation: &str, reply: Reply) -> Response<Vec<u8>> {
    let result = tree::Builder::new(&[], Mode::Whole).read(&reply.0).expect("a service replies with JSON");
    let name = format!("{operation}Result");
    let id = request_id();
    let body = xml::response(operation, [(&name, result), ("ResponseMetadata", json!({"RequestId": id}))]);
    finish(Builder::new(), XML, id, body)
}

pub(crate) fn xml_failure(error: &Error) -> Response<Vec<u8>> {
    let status = error.status(Dialect::Sqs);
    let id = request_id();
    let error = json!({"Type": fault(status), "Code": error.query_code(), "Message": error.message()});
    let body = xml::response("Error", [("Error", error), ("RequestId", id.as_str().into())]);
    finish(Builder::new().status(status), XML, id, body)
}

/// The response to `GET /`. It starts with `healthy:`, as DynamoDB's does.
pub(crate) fn greeting() -> Response<Vec<u8>> {
    finish(Builder::new(), "text/plain", request_id(), "healthy: Drover's port for DynamoDB and SQS is open\n".into())
}

fn fault(status: u16) -> &'static str {
    if status < 500 { "Sender" } else { "Receiver" }
}

fn request_id() -> String {
    format!("{:032x}", rand::random::<u128>())
}

fn namespace(dialect: Dialect, name: &str) -> &'static str {
    match (name, dialect) {
        ("ValidationException", _) => "com.amazon.coral.validate",
        ("SerializationException" | "UnknownOperationException", _) => "com.amazon.coral.service",
        (_, Dialect::DynamoDb) => "com.amazonaws.dynamodb.v20120810",
        (_, Dialect::Sqs) => "com.amazonaws.sqs",
    }
}

/// The name of an error's message field. AWS's model capitalizes it for some errors, and generated SDKs read only that
/// spelling.
fn message_member(name: &str) -> &'static str {
    match name {
        "TransactionCanceledException" | "IdempotentParameterMismatchException" => "Message",
        _ => "message",
    }
}

fn finish(head: Builder, content_type: &'static str, request_id: String, body: Vec<u8>) -> Response<Vec<u8>> {
    head.header(CONTENT_TYPE, HeaderValue::from_static(content_type))
        .header(HeaderName::from_static("x-amz-crc32"), crc32fast::hash(&body))
        .header(HeaderName::from_static("x-amzn-requestid"), request_id)
        .body(body)
        .expect("no header has text from the client")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reply_has_the_checksum_of_its_body() {
        assert_eq!(success(Reply::empty()).headers()["x-amz-crc32"], "2745614147");
    }

    #[test]
    fn only_an_sqs_error_has_a_query_code() {
        let error = Error::new("Gone", "why").with_query_code("AWS.Gone").with("Item", &1);
        let response = failure(Dialect::Sqs, &error);
        assert_eq!(response.headers()["x-amzn-query-error"], "AWS.Gone;Sender");
        assert_eq!(response.body(), br#"{"Item":1,"__type":"com.amazonaws.sqs#Gone","message":"why"}"#);
        assert!(!failure(Dialect::DynamoDb, &error).headers().contains_key("x-amzn-query-error"));
    }
}

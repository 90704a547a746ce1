//! Formats responses. Does no I/O.

use hyper::Response;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::http::response::Builder;
use serde_json::Value;

use crate::{Dialect, Error, Reply};

const JSON: &str = "application/x-amz-json-1.0";
const XML_REFUSAL: &str = "<ErrorResponse><Error><Type>Sender</Type>\
    <Code>AWS.SimpleQueueService.UnsupportedOperation</Code><Message>Drover serves only DynamoDB and SQS, and does not \
    support the XML (query) protocol; nothing was changed; for SQS, use an SDK or CLI from 2024 or later</Message>\
    </Error></ErrorResponse>";

pub(crate) fn success(reply: Reply) -> Response<Vec<u8>> {
    finish(Builder::new(), JSON, reply.0)
}

pub(crate) fn failure(dialect: Dialect, error: &Error) -> Response<Vec<u8>> {
    let (name, status) = (error.name(dialect), error.status(dialect));
    let mut head = Builder::new().status(status);
    if dialect == Dialect::Sqs {
        let fault = if status < 500 { "Sender" } else { "Receiver" };
        head = head.header("x-amzn-query-error", format!("{};{fault}", error.query_code()));
    }
    let (namespace, member, message) = (namespace(dialect, name), message_member(name), Value::from(error.message()));
    let last = format!(r#""__type":"{namespace}#{name}","{member}":{message}"#);
    finish(head, JSON, [b"{", error.members(), last.as_bytes(), b"}"].concat())
}

pub(crate) fn refuse_xml() -> Response<Vec<u8>> {
    finish(Builder::new().status(400), "text/xml", XML_REFUSAL.into())
}

fn namespace(dialect: Dialect, name: &str) -> &'static str {
    match (name, dialect) {
        ("ValidationException", _) => "com.amazon.coral.validate",
        ("SerializationException" | "UnknownOperationException", _) => "com.amazon.coral.service",
        (_, Dialect::DynamoDb) => "com.amazonaws.dynamodb.v20120810",
        (_, Dialect::Sqs) => "com.amazonaws.sqs",
    }
}

/// Generated SDKs read the spelling in the error's model.
fn message_member(name: &str) -> &'static str {
    match name {
        "TransactionCanceledException" | "IdempotentParameterMismatchException" => "Message",
        _ => "message",
    }
}

fn finish(head: Builder, content_type: &'static str, body: Vec<u8>) -> Response<Vec<u8>> {
    head.header(CONTENT_TYPE, HeaderValue::from_static(content_type))
        .header(HeaderName::from_static("x-amz-crc32"), crc32fast::hash(&body))
        .header(HeaderName::from_static("x-amzn-requestid"), format!("{:032x}", rand::random::<u128>()))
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

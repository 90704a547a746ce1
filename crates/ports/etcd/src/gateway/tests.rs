use proptest::prelude::*;
use prost::Message;

use super::*;
use crate::pb::{Compare, Event, KeyValue, RangeRequest, ResponseHeader, TxnRequest, WatchResponse, compare};
use crate::schema::decode;

fn read<M: Message + Default>(name: &str, text: &str) -> Result<M> {
    assert_eq!(Splitter::default().end_in(text.as_bytes())?, Some(text.len()), "{text}");
    let message = parse(Schema::named(name), text.as_bytes())?;
    Schema::named(name).measure(&message)?;
    decode(&message)
}

fn printed(response: &WatchResponse) -> String {
    let mut text = String::new();
    print(Schema::named("WatchResponse"), &response.encode_to_vec(), &mut text);
    text
}

#[test]
fn every_spelling_of_a_request_means_the_same() {
    let expected = RangeRequest { range_end: vec![0xff].into(), limit: 10, sort_order: 2, ..Default::default() };
    for text in [
        r#"{"range_end":"/w==","limit":"10","sort_order":"DESCEND"}"#,
        r#"{"rangeEnd":"_w","limit":10,"sortOrder":2,"key":null,"keys_only":false}"#,
        r#"{ "range_end":"\/w==\n", "limit":1e1, "sort_order":2, "newer":[{"a":"}\"\\"}] }"#,
    ] {
        assert_eq!(read("RangeRequest", text).as_ref(), Ok(&expected), "{text}");
    }
    let compare: Compare = read("Compare", r#"{"value":null,"create_revision":0}"#).unwrap();
    assert_eq!(compare.target_union, Some(compare::TargetUnion::CreateRevision(0)));
}

#[test]
fn a_value_that_would_have_to_be_guessed_is_refused() {
    for (text, expect) in [
        ("[]", "expected an object"),
        (r#"{"compare":{}}"#, "must be a list"),
        (r#"{"compare":[null]}"#, "must be a list"),
        (r#"{"compare":[[]]}"#, "must be a list"),
        (r#"{"compare":[{"key":"a b"}]}"#, "key must be base64"),
        (r#"{"compare":[{"result":"equal"}]}"#, "EQUAL or GREATER"),
        (r#"{"compare":[{"result":4294967296}]}"#, "EQUAL or GREATER"),
        (r#"{"compare":[{"lease":9223372036854775808}]}"#, "64-bit integer"),
        (r#"{"compare":[{"lease":7.5e18}]}"#, "64-bit integer"),
        (r#"{"compare":[{"lease":1.5}]}"#, "64-bit integer"),
        (r#"{"compare":[{"lease":true}]}"#, "64-bit integer"),
        (r#"{"compare":[{"key":"","key":""}]}"#, "cannot follow"),
        (r#"{"success":[{"request_put":{},"request_range":{}}]}"#, "cannot follow"),
    ] {
        let error = read::<TxnRequest>("TxnRequest", text).unwrap_err();
        assert!(error.code == Code::InvalidArgument && error.message.contains(expect), "{text}: {error}");
    }
}

#[test]
fn a_response_omits_defaults_and_quotes_integers() {
    let delete = Event { r#type: 1, kv: Some(KeyValue { key: "a".into(), ..Default::default() }), prev_kv: None };
    let header = Some(ResponseHeader { cluster_id: u64::MAX, ..Default::default() });
    assert_eq!(
        printed(&WatchResponse { header, watch_id: -1, events: vec![Event::default(), delete], ..Default::default() }),
        r#"{"header":{"cluster_id":"18446744073709551615"},"watch_id":"-1","events":[{},{"type":"DELETE","kv":{"key":"YQ=="}}]}"#
    );
}

proptest! {
    #[test]
    fn a_message_survives_json_however_its_text_is_cut(
        watch_id: i64,
        canceled: bool,
        cancel_reason in r#"[\\"{}\[\],a\n\x00é]{0,12}"#,
        rows: Vec<(i32, Vec<u8>)>,
    ) {
        let events = rows.into_iter().map(|(r#type, key)| {
            Event { r#type, kv: Some(KeyValue { key: key.into(), ..Default::default() }), prev_kv: None }
        });
        let response = WatchResponse { watch_id, canceled, cancel_reason, events: events.collect(), ..Default::default() };
        let text = printed(&response);
        let mut splitter = Splitter::default();
        let end = text.bytes().position(|byte| splitter.end_in(&[byte]).unwrap().is_some());
        prop_assert_eq!(end, Some(text.len() - 1));
        prop_assert_eq!(read("WatchResponse", &text), Ok(response));
    }
}

//! Requests whose lists would take far more memory than their encoding.

use bytes::Bytes;
use drover_tls::Dialer;
use drover_types::{Error, Reason};
use drover_wire::proto::DESCRIPTORS;
use drover_wire::proto::v1::kv_client::KvClient;
use drover_wire::proto::v1::session_answer::Answer;
use drover_wire::proto::v1::session_call::Call;
use drover_wire::{status_bytes_to_error, status_to_error};
use futures::TryStreamExt;
use http_body_util::BodyExt;
use prost::Message;
use prost::encoding::{WireType, encode_key, encode_varint};
use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{FileDescriptorProto, FileDescriptorSet};

use super::*;
use crate::etcd::raw::{self, Raw, framed};

const SESSION: &str = "/drover.v1.Kv/Session";
/// The limit on list items of a node from [`lowest_limits`].
const LOWEST_MAX_ITEMS: usize = 2 * (1 + 1) + (1 << 16);

fn lowest_limits() -> ClusterBuilder {
    one_node().set("txn.max_mutations", 1).set("txn.max_reads", 1)
}

fn delimited(number: i32, value: &[u8]) -> Vec<u8> {
    let mut field = Vec::new();
    encode_key(number.unsigned_abs(), WireType::LengthDelimited, &mut field);
    encode_varint(value.len() as u64, &mut field);
    field.extend_from_slice(value);
    field
}

/// For each list that the type `name` can contain, its path and a message in which it has `count` empty items.
fn long_lists(files: &[FileDescriptorProto], name: &str, count: usize) -> Vec<(String, Vec<u8>)> {
    let mut types = files.iter().flat_map(|file| file.message_type.iter().map(move |message| (file, message)));
    // The only nested types of requests are the entries of maps, which have no lists.
    let Some((_, message)) = types.find(|(file, message)| name == format!(".{}.{}", file.package(), message.name()))
    else {
        return Vec::new();
    };
    let mut lists = Vec::new();
    for field in &message.field {
        if field.label() == Label::Repeated {
            let encoded = match field.r#type() {
                Type::Message | Type::Bytes | Type::String => delimited(field.number(), &[]).repeat(count),
                _ => delimited(field.number(), &vec![0; count]),
            };
            lists.push((field.name().to_owned(), encoded));
        }
        for (path, nested) in long_lists(files, field.type_name(), count) {
            lists.push((format!("{}.{path}", field.name()), delimited(field.number(), &nested)));
        }
    }
    lists
}

/// Sends one message. Returns the error that ends the call, or that a session returns for its only call.
async fn refusal(grpc: &mut Raw, path: &str, message: &[u8]) -> Error {
    let response = grpc.open(path, framed(message)).await;
    if path != SESSION {
        return status_to_error(&raw::status(response).await);
    }
    let body = response.into_body().collect().await.unwrap();
    let status = tonic::Status::from_header_map(body.trailers().unwrap()).unwrap();
    if status.code() != tonic::Code::Ok {
        return status_to_error(&status);
    }
    let answers = v1::SessionResponse::decode(body.to_bytes().slice(5..)).unwrap().answers;
    let [v1::SessionAnswer { answer: Some(Answer::Error(error)), .. }] = &answers[..] else { panic!("{answers:?}") };
    status_bytes_to_error(error)
}

fn assert_not_decoded(error: &Error, case: &str) {
    assert_eq!((error.reason, error.is_unknown()), (Reason::BatchTooLarge, false), "{case}: {error}");
    assert!(error.message.contains("was not decoded"), "{case}: {error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_list_of_every_method_is_counted_before_it_is_decoded() {
    let cluster = lowest_limits().start().await.unwrap();
    let node = cluster.node(FIRST);
    let mut grpc = Raw::http2(&Dialer::default(), &node.grpc_address()).await;
    let files = FileDescriptorSet::decode(DESCRIPTORS).unwrap().file;
    let mut cases = Vec::new();
    for service in files.iter().flat_map(|file| &file.service).filter(|service| service.name() != "Internal") {
        for method in &service.method {
            let path = format!("/drover.v1.{}/{}", service.name(), method.name());
            for (list, message) in long_lists(&files, method.input_type(), LOWEST_MAX_ITEMS + 1) {
                let case = format!("{} {list}", method.name());
                assert_not_decoded(&refusal(&mut grpc, &path, &message).await, &case);
                cases.push(case);
            }
        }
    }
    for case in ["BatchGet keys", "Session calls", "Run write.mutations", "CreateGroup node_ids", "PlanMerge options"] {
        assert!(cases.iter().any(|sent| sent == case), "{case} is not in {cases:?}");
    }
    let longest = delimited(1, b"k").repeat(LOWEST_MAX_ITEMS);
    let error = refusal(&mut grpc, "/drover.v1.Kv/BatchGet", &longest).await;
    assert!(error.message.contains(&format!("{LOWEST_MAX_ITEMS} keys, the limit is 1")), "{error}");
    wait_metric(&node.admin_address(), "drover_inflight_bytes", |bytes| bytes < 64 << 10).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_limit_on_items_applies_to_each_call_of_a_session() {
    let cluster = one_node().set("txn.max_mutations", 1).set("txn.max_reads", 2_000).start().await.unwrap();
    let call = |id: u64, keys: usize| {
        let get = v1::BatchGetRequest { keys: vec![Bytes::from("k"); keys], options: None };
        v1::SessionCall { id, call: Some(Call::BatchGet(get)) }
    };
    // The valid calls together have more keys than one request may.
    let calls = (0..40).map(|id| call(id, if id == 7 { 80_000 } else { 2_000 })).collect();
    let messages = [v1::SessionRequest { calls }, v1::SessionRequest { calls: vec![call(40, 2_000)] }];
    let mut kv = KvClient::new(endpoint(cluster.node(FIRST)).connect_lazy());
    let responses = kv.session(futures::stream::iter(messages)).await.unwrap().into_inner();
    let answers: Vec<_> = responses.map_ok(|response| response.answers).try_concat().await.unwrap();
    assert_eq!(answers.len(), 41);
    for v1::SessionAnswer { id, answer, .. } in answers {
        match answer.unwrap() {
            Answer::Error(error) if id == 7 => assert_not_decoded(&status_bytes_to_error(&error), "the long call"),
            Answer::BatchGet(got) if id != 7 => assert_eq!(got.versions.len(), 2_000),
            other => panic!("{id}: {other:?}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "deep tier"]
async fn twenty_million_keys_are_refused_in_bounded_memory() {
    let cluster = one_node().start().await.unwrap();
    let node = cluster.node(FIRST);
    let before = node.peak_resident_bytes().unwrap();
    let mut grpc = Raw::http2(&Dialer::default(), &node.grpc_address()).await;
    let keys = |number| delimited(number, b"k").repeat(20_000_000);
    let empty = |number| delimited(number, &[]).repeat(30_000_000);
    let mut refuse =
        async |path: &str, message: Vec<u8>| assert_not_decoded(&refusal(&mut grpc, path, &message).await, path);
    refuse("/drover.v1.Kv/BatchGet", keys(1)).await;
    refuse("/drover.v1.Txn/Commit", keys(5)).await;
    refuse("/drover.v1.Txn/Commit", empty(4)).await;
    refuse("/drover.v1.Transactions/Run", delimited(1, &keys(1))).await;
    refuse(SESSION, delimited(1, &delimited(3, &keys(1)))).await;
    refuse(SESSION, empty(1)).await;
    let grown_mib = (node.peak_resident_bytes().unwrap() - before) >> 20;
    eprintln!("the node grew by {grown_mib} MiB");
    // The keys of one message would decode into 610 MiB.
    assert!(grown_mib < 300);
}

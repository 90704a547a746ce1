//! `drover.v1.Ingestion`: loads sorted rows as table files.

use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use drover_front::trace::{self, Command, NATIVE, RequestResult};
use drover_front::{IngestOffer, Session};
use drover_types::{Certainty, End, Error, Interval, KeyspaceId, Timestamp};
use drover_wire::proto::v1;
use drover_wire::proto::v1::ingest_request::Body;
use drover_wire::proto::v1::ingestion_server::Ingestion;
use drover_wire::{encode_ingest_part, status_to_error};
use futures::channel::mpsc::{self, UnboundedSender};
use futures::{StreamExt, stream};
use tonic::{Request, Status, Streaming};

use super::call::{self, Reply, ReplyStream, grpc_timeout, respond_stream};
use super::invalid;

type Responses = UnboundedSender<Result<v1::IngestResponse, Error>>;

pub(crate) struct IngestionService;

#[tonic::async_trait]
impl Ingestion for IngestionService {
    type IngestStream = ReplyStream<v1::IngestResponse>;

    async fn ingest(&self, request: Request<Streaming<v1::IngestRequest>>) -> Reply<Self::IngestStream> {
        let session = call::session_of(&request)?;
        let transport = grpc_timeout(request.metadata());
        let mut requests = request.into_inner();
        let first = requests.message().await?.and_then(|message| message.body);
        let (responses, mut receiver) = mpsc::unbounded();
        // Like a commit, an ingestion runs to completion even if the client disconnects.
        tokio::spawn(serve(session, first, requests, transport, responses));
        // The refusal of an offer goes into the headers.
        let admitted = receiver.next().await.transpose();
        respond_stream(admitted.map(|first| stream::iter(first.map(Ok)).chain(receiver)))
    }
}

/// Runs the call as one command of the slow log.
async fn serve(
    session: Session,
    first: Option<Body>,
    requests: Streaming<v1::IngestRequest>,
    transport: Option<Duration>,
    responses: Responses,
) {
    let work = pin!(async {
        trace::identify(&session);
        let Some(Body::Offer(offer)) = first else { return Err(invalid("the first message must be an offer")) };
        let requested = (offer.timeout_ms != 0).then(|| Duration::from_millis(offer.timeout_ms.into()));
        let timeout = requested.into_iter().chain(transport).min();
        // The session polls the chunks once it has memory for them.
        let ready = responses.clone();
        let chunks = stream::once(async move {
            let _ = ready.unbounded_send(Ok(v1::IngestResponse::default()));
            requests.map(chunk)
        });
        session.ingest(decode_offer(offer)?, chunks.flatten().boxed(), timeout).await
    });
    let mut command = Command::start(session.memory(), NATIVE, "Ingest");
    let result = command.run(work).await;
    command.finish(result.as_ref().err().map_or(RequestResult::Ok, trace::native_result));
    let response = result.map(|outcomes| v1::IngestResponse {
        parts: outcomes.iter().map(|(packed_bytes, outcome)| encode_ingest_part(*packed_bytes, outcome)).collect(),
    });
    // The client may have left.
    let _ = responses.unbounded_send(response);
}

pub(super) fn decode_offer(offer: v1::IngestOffer) -> Result<IngestOffer, Error> {
    let end = End::Key([&offer.last_key[..], &[0]].concat().into());
    let keys = Interval::new(offer.first_key, end).map_err(|_| invalid("the offer's first key is above its last"))?;
    let Ok(packed_bytes @ 1..) = usize::try_from(offer.packed_bytes) else {
        return Err(invalid("the offer has no rows"));
    };
    let snapshot = Timestamp::from_raw(offer.snapshot_ts);
    Ok(IngestOffer { keyspace: KeyspaceId(offer.keyspace_id), snapshot, keys, packed_bytes })
}

/// The rows of a message. Nothing is changed before the last has arrived, so every error is definite.
fn chunk(message: Result<v1::IngestRequest, Status>) -> Result<Bytes, Error> {
    match message.map_err(|status| status_to_error(&status).with_certainty(Certainty::Definite))?.body {
        Some(Body::Rows(chunk)) => Ok(chunk),
        Some(Body::Offer(_)) | None => Err(invalid("only rows may follow the offer")),
    }
}

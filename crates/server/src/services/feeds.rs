//! `drover.v1.Feeds`. `Read` bypasses tonic's codec, so that its responses stay charged until they are written.

use std::sync::Arc;
use std::time::{Duration, Instant};

use drover_catalog::feed::{FeedCommand, FeedName};
use drover_catalog::{CatalogCommandKind, HoldCommand, RequestId};
use drover_config::Config;
use drover_coordinator::feeds::{FeedStatus, KEYSPACE_DROPPED};
use drover_front::budget::Charge;
use drover_front::{Caller, FeedBatch, FeedRequest, Front, Operation, Privilege, Session, op};
use drover_types::{Error, Interval, KeyspaceId};
use drover_wire::proto::v1;
use drover_wire::proto::v1::feeds_server::Feeds;
use drover_wire::proto::v1::read_feed_request::Keys;
use drover_wire::{decode_key_range, encode_key_range, encode_watch_event, error_to_status};
use futures::{StreamExt, TryStreamExt};
use tonic::Request;

use super::call::{Reply, ReplyStream, caller_of, grpc_timeout, respond, session_of, timeout_of};
use super::command::{actor, invalid, request_id};

const DROP_ANY: Operation = Operation::new("Feeds/Drop for the feed of another user", &[Privilege::Operate]);

/// Serves `Read`. `timeout` limits only the start.
pub(crate) async fn read(
    session: &Session,
    request: v1::ReadFeedRequest,
    timeout: Option<Duration>,
) -> Result<ReplyStream<(v1::FeedBatch, Vec<Charge>)>, Error> {
    let request = decode(request)?;
    let batches = session.open_feed(request, timeout).await?;
    let responses = batches.map_ok(|(batch, charge)| (encode(batch), Vec::from_iter(charge)));
    Ok(responses.map_err(|error| error_to_status(&error)).boxed())
}

pub(super) fn decode(request: v1::ReadFeedRequest) -> Result<FeedRequest, Error> {
    let v1::ReadFeedRequest { name, keys, keyspace_id, initial, previous, resume, rewind, separate } = request;
    let keys = match keys {
        Some(Keys::Prefix(prefix)) => Some(Interval::prefix(prefix)),
        Some(Keys::Range(range)) => Some(decode_key_range(Some(range))?),
        None => None,
    };
    let keyspace = KeyspaceId(keyspace_id);
    let resume = (!resume.is_empty()).then_some(resume);
    if rewind && resume.is_none() {
        return Err(invalid("rewind needs a token in resume"));
    }
    Ok(FeedRequest { name, keyspace, keys, initial, previous, resume, rewind, separate })
}

fn encode(FeedBatch { events, token, resolved, initial, created }: FeedBatch) -> v1::FeedBatch {
    let events = events.into_iter().map(encode_watch_event).collect();
    let fragment = token.is_none();
    v1::FeedBatch { events, token: token.unwrap_or_default(), resolved_ts: resolved.raw(), initial, fragment, created }
}

pub(super) fn inherit_command(names: Vec<v1::FeedName>) -> FeedCommand {
    FeedCommand::Inherit(names.into_iter().map(|v1::FeedName { owner, name }| FeedName { owner, name }).collect())
}

/// The lag above which a feed breaks. It is at least the retention, because a feed within the retention keeps no extra
/// history.
pub(crate) fn max_lag(config: &Config) -> Duration {
    config.watch.feed_max_lag.max(config.storage.gc_retention)
}

pub struct FeedsService {
    front: Arc<Front>,
    max_lag: Duration,
}

impl FeedsService {
    pub(crate) fn new(config: &Config, front: Arc<Front>) -> Self {
        Self { front, max_lag: max_lag(config) }
    }

    pub(crate) async fn list(&self, caller: &Caller, deadline: Instant) -> Result<v1::ListFeedsResponse, Error> {
        let coordinator = self.front.coordinator();
        let permissions = caller.current_permissions()?;
        let (_, mut feeds) = coordinator.read_feeds(deadline).await?;
        feeds.retain(|feed| permissions.sees_all_feeds() || feed.name.owner == caller.name().unwrap_or_default());
        let mut response = v1::ListFeedsResponse { feeds: Vec::new(), max_lag_ms: self.max_lag.as_millis() as u64 };
        if feeds.is_empty() {
            return Ok(response);
        }
        let statuses = coordinator.feed_statuses(feeds, deadline).await.map_err(|error| caller.redact(error))?;
        let routes = coordinator.confirmed_routes(deadline).await?;
        for FeedStatus { feed, position, lag } in statuses {
            let keyspace = match feed.keyspace {
                KeyspaceId::DEFAULT => Some("default"),
                KeyspaceId(id) => routes.keyspaces().get(id).map(|keyspace| keyspace.name.as_str()),
            };
            let is_visible = keyspace.is_some() && permissions.keys.of(feed.keyspace).read.covers(&feed.keys);
            // The catalog records this cause only at its next check of the feeds.
            let broken = feed.broken.as_deref().or(keyspace.is_none().then_some(KEYSPACE_DROPPED));
            response.feeds.push(v1::FeedInfo {
                name: feed.name.name.clone(),
                owner: feed.name.owner.clone(),
                keyspace: keyspace.unwrap_or_default().to_owned(),
                range: is_visible.then(|| encode_key_range(&feed.keys)),
                position_ts: position.ts().raw(),
                lag_ms: lag.as_millis() as u64,
                initial: position.next_row.is_some() && broken.is_none(),
                broken: broken.unwrap_or_default().to_owned(),
            });
        }
        Ok(response)
    }

    async fn remove(&self, caller: &Caller, request: v1::DropFeedRequest, deadline: Instant) -> Result<bool, Error> {
        let own = caller.name().unwrap_or_default();
        let name = FeedName { owner: request.owner.unwrap_or_else(|| own.to_owned()), name: request.name };
        if name.owner != own {
            caller.authorize_operation(DROP_ANY).await?;
        }
        let id =
            if request.request_id.is_empty() { RequestId(rand::random()) } else { request_id(&request.request_id)? };
        let dropped = self.propose(id, actor(request.actor), FeedCommand::Drop(name), deadline).await?;
        // This ends the consumer now. If it fails, the default group's leader repeats it.
        if dropped && let Err(error) = self.front.coordinator().remove_dead_feed_rows(deadline).await {
            tracing::debug!(%error, "failed to delete the position of a dropped feed");
        }
        Ok(dropped)
    }

    /// Needs the rights of a restore of all keys, because it can keep any user from creating a feed.
    async fn import(&self, session: &Session, names: Vec<v1::FeedName>, deadline: Instant) -> Result<(), Error> {
        session.authorize_ranges(KeyspaceId::DEFAULT, &[], &[Interval::all()], None).await?;
        self.propose(RequestId::default(), actor(String::new()), inherit_command(names), deadline).await.map(drop)
    }

    async fn propose(
        &self,
        id: RequestId,
        actor: String,
        command: FeedCommand,
        deadline: Instant,
    ) -> Result<bool, Error> {
        let command = op::catalog::change(CatalogCommandKind::Hold(HoldCommand::Feed(command)));
        self.front.run_catalog(id, actor, command, deadline).await
    }
}

#[tonic::async_trait]
impl Feeds for FeedsService {
    type ReadStream = ReplyStream<v1::FeedBatch>;

    async fn ack(&self, request: Request<v1::AckFeedRequest>) -> Reply<v1::AckFeedResponse> {
        let session = session_of(&request)?;
        let timeout = timeout_of(&request, request.get_ref().timeout_ms);
        respond(session.ack_feed(request.into_inner().token, timeout).await.map(|()| v1::AckFeedResponse {}))
    }

    async fn list(&self, request: Request<v1::ListFeedsRequest>) -> Reply<v1::ListFeedsResponse> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(FeedsService::list(self, &caller_of(&request)?, deadline).await)
    }

    async fn drop(&self, request: Request<v1::DropFeedRequest>) -> Reply<v1::DropFeedResponse> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let dropped = self.remove(&caller_of(&request)?, request.into_inner(), deadline).await;
        respond(dropped.map(|dropped| v1::DropFeedResponse { dropped }))
    }

    async fn inherit(&self, request: Request<v1::InheritFeedsRequest>) -> Reply<v1::InheritFeedsResponse> {
        let deadline = self.front.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        let imported = self.import(&session_of(&request)?, request.into_inner().feeds, deadline).await;
        respond(imported.map(|()| v1::InheritFeedsResponse {}))
    }
}

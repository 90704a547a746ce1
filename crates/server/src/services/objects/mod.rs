//! `drover.v1.Objects`: the data of a served keyspace, through its protocol's [`View`].
//!
//! # Invariants
//!
//! - No call creates a keyspace, or needs the protocol's port on this node.
//! - The caller's grants are checked before a view reads anything.
//! - A call is charged as a request of one page while it runs. Its port charges the response.

mod browse;
mod grpc;
pub(super) mod request;
mod revert;

use std::sync::Arc;

use drover_front::{Front, Ingress, Received, Session};
use drover_kit::objects::{PAGE_BYTES, Result, Snapshot, View};
use drover_types::protocols::{self as protocols, Protocol};
use drover_types::{Error, Interval, Reason, Timestamp};

use super::command::invalid;

pub(crate) fn views() -> impl Iterator<Item = (&'static Protocol, &'static dyn View)> {
    [
        (&protocols::ETCD, drover_etcd::view()),
        (&protocols::REDIS, drover_redis::view()),
        (&protocols::DYNAMODB, drover_aws::dynamodb::view()),
        (&protocols::SQS, drover_aws::sqs::view()),
        (&protocols::S3, drover_s3::view()),
    ]
    .into_iter()
}

/// `drover.v1.Objects`. Its methods `list`, `read`, `history` and `revert` take the caller's session.
pub struct ObjectsService {
    front: Arc<Front>,
    ingress: Arc<Ingress>,
}

/// A keyspace that a request names.
struct Opened {
    protocol: &'static Protocol,
    view: &'static dyn View,
    snapshot: Snapshot,
    _page: Received,
}

impl ObjectsService {
    pub fn new(front: Arc<Front>, ingress: Arc<Ingress>) -> Self {
        Self { front, ingress }
    }

    /// Opens the snapshot at the raw timestamp `at`, or the current one if that is zero.
    async fn open(&self, session: &Session, name: &str, at: u64) -> Result<Opened> {
        let native = || refuse(format!("no protocol serves keyspace {name}"), "read its keys with `drover scan`");
        let unknown = || refuse(format!("there is no keyspace {name:?}"), "see `drover keyspace list`");
        if matches!(name, "" | "default") {
            return Err(refuse("no protocol serves keyspace default".to_owned(), "name one such as redis or etcd"));
        }
        drover_catalog::keyspace::check_name(name).map_err(invalid)?;
        let _page = session.memory().receive(PAGE_BYTES)?;
        let routes = Box::pin(self.front.coordinator().confirmed_routes(self.front.deadline(0, None))).await?;
        let served = routes.keyspaces().named(name).ok_or_else(unknown)?.served.as_ref().ok_or_else(native)?;
        let (protocol, view) = views().find(|(protocol, _)| protocol.name == served.protocol).ok_or_else(|| {
            refuse(format!("this release does not know the protocol {}", served.protocol), "use its own clients")
        })?;
        let keyspace = self.ingress.serve(name, protocol.name, served.revisions.map(|revisions| revisions.step));
        let attachment = match keyspace.known() {
            Some(attachment) => attachment,
            None => keyspace.get(None).await?.ok_or_else(unknown)?,
        };
        let now = Box::pin(session.next_timestamp(None)).await?;
        let at = if at == 0 { now } else { Timestamp::from_raw(at) };
        if at > now {
            let message = format!("{at} is in the future: the cluster's time is {now}; nothing was changed");
            return Err(Error::definite(Reason::TimestampInFuture, message));
        }
        Ok(Opened { protocol, view, snapshot: Snapshot::new(attachment, session.clone(), at), _page })
    }
}

impl Opened {
    fn rows(&self, names: &Interval) -> Result<Interval> {
        // The end of one name's range is a byte longer than the name.
        let end = names.end().as_key().map(|end| &end[1..]).unwrap_or_default();
        for bound in [&names.start()[..], end].into_iter().filter(|bound| !bound.is_empty()) {
            self.snapshot.attachment.limits().check_key(bound)?;
        }
        self.protocol.object_rows(names).ok_or_else(|| invalid("the name is empty"))
    }

    /// Checks that the caller may read these objects, and perhaps write them.
    async fn authorize(&self, names: &Interval, writes: bool) -> Result<()> {
        let Snapshot { session, attachment, .. } = &self.snapshot;
        let rows = [self.rows(names)?];
        Box::pin(session.authorize_ranges(attachment.id(), &rows, if writes { &rows } else { &[] }, None))
            .await
            .map_err(|error| {
                // The general message shows encoded rows.
                let grant = if writes { "read and write" } else { "read" };
                let user = session.caller().name().unwrap_or("-");
                match error.is_permission_denied() {
                    true => Error::permission_denied(format!(
                        "user {user} may not {grant} all of these objects; nothing was changed; name a key or a prefix \
                     within the grants that `drover user whoami` shows"
                    )),
                    false => error,
                }
            })
    }

    fn check_item(&self, item: &[u8]) -> Result<()> {
        match item.is_empty() || self.view.has_items() {
            true => Ok(()),
            false => Err(invalid(format!("the objects of {} have no items", self.protocol.name))),
        }
    }
}

fn refuse(why: String, advice: &str) -> Error {
    Error::definite(Reason::FailedPrecondition, format!("{why}; nothing was changed; {advice}"))
}

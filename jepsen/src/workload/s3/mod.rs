//! Runs workloads through the S3 port. Each object is a register, whose values are [`Version`]s.
//!
//! Every error code but `OutcomeUnknown` counts as a definite failure, so the checker notices one that follows a commit.
//! No request is repeated. Responses have no timestamps.

mod http;
mod version;

use bytes::Bytes;
use drover_checkers::history::Completion;
use drover_checkers::register::{Action, Expect, Reply, Seen};
use drover_client::{Client, Error};
use drover_testkit::moves::Churn;
use drover_testkit::wait::wait_until;
use drover_workloads::unexpected_value;
use http::{Response, send};
use serde_json::{Value, json};
use version::Version;

use super::Kind;
use super::rotation::Rotation;
use crate::cluster::{Cluster, RANGES, READY_TIMEOUT};

/// Starts the keys of the objects' rows.
pub const BUCKET: &str = "objects";
/// Starts the keys of the chunks' rows. Random bytes follow.
pub const CHUNKS: &[u8] = b"\0\0d";
const MARKERS: &[u8] = b"\0\0m";

/// A client of the S3 port that uses its nodes in turn.
#[derive(Debug, Clone)]
pub struct S3Client(Rotation<String>);

impl S3Client {
    /// Creates the bucket, and spreads both its objects and their chunks over the groups. Also returns the route keys
    /// at which those routes start.
    ///
    /// # Errors
    /// If the cluster does not respond.
    pub async fn prepare(cluster: &Cluster, native: &Client) -> anyhow::Result<(Self, Vec<Bytes>)> {
        let addresses: Vec<_> = cluster.nodes().into_iter().map(|node| cluster.net.addresses(node).protocol).collect();
        for address in &addresses {
            let create = async || match send(address, "PUT", BUCKET, None, Bytes::new()).await? {
                response if response.status == 200 || response.code() == "BucketAlreadyOwnedByYou" => Ok(()),
                response => Err(response.error()),
            };
            wait_until("the bucket", READY_TIMEOUT, create).await?;
        }
        let mut starts = [0, 0x55, 0xaa].map(|third| [CHUNKS, &[third]].concat()).to_vec();
        starts.push(MARKERS.to_vec());
        starts.extend(RANGES.map(|range| format!("{BUCKET}/{range}").into_bytes()));
        let native = native.with_deadline(READY_TIMEOUT);
        let churn = Churn { client: native.keyspace("s3").await?, groups: Cluster::groups().split_off(1) };
        for (start, group) in starts.iter().zip(churn.groups.iter().cycle()) {
            churn.split(start).await?;
            churn.place(start, *group).await?;
        }
        let prefix = native.keyspace_status("s3", false).await?.route_prefix;
        Ok((Self(Rotation::new(addresses)), starts.iter().map(|start| [&prefix[..], start].concat().into()).collect()))
    }

    /// Returns a client of the node `only`, or of all nodes.
    #[must_use]
    pub fn pinned(&self, only: Option<u64>) -> Self {
        Self(self.0.pinned(only))
    }

    /// Runs a request of a register history.
    pub(super) async fn perform(&self, kind: Kind, request: &Value) -> Result<Completion, Error> {
        let key = request["key"].as_str().expect("keys are strings");
        let action: Action = serde_json::from_value(request["action"].clone()).expect("the request has an action");
        let path = format!("{BUCKET}/{key}");
        let answer = match action {
            Action::Read => self.read(kind, &path).await.map_err(Error::for_read),
            Action::Write { value } => self.write(kind, &path, None, Some(value)).await,
            Action::Delete => self.write(kind, &path, None, None).await,
            Action::Cas { expect, update } => self.write(kind, &path, Some(expect), update).await,
        }?;
        Ok(Completion::ok(json!({"key": key, "action": action, "answer": answer})))
    }

    async fn read(&self, kind: Kind, path: &str) -> Result<Reply, Error> {
        match send(self.0.next(), "GET", path, None, Bytes::new()).await? {
            Response { status: 200, etag, body } => {
                Ok(Reply::Read(Some(Seen { value: Some(Version { body, etag }.value(kind)?), commit_ts: None })))
            }
            response if response.code() == "NoSuchKey" => Ok(Reply::Read(None)),
            response => Err(response.error()),
        }
    }

    async fn write(&self, kind: Kind, path: &str, expect: Option<Expect>, value: Option<u64>) -> Result<Reply, Error> {
        let condition = expect.map(|expect| match expect {
            Expect::Absent => ("if-none-match", "*".to_owned()),
            Expect::Present => ("if-match", "*".to_owned()),
            Expect::Value(value) => ("if-match", Version::new(kind, value).etag),
            Expect::Version(_) => unreachable!("this client returns no timestamps"),
        });
        let (method, Version { body, etag }) =
            value.map_or(("DELETE", Version::default()), |value| ("PUT", Version::new(kind, value)));
        let response = send(self.0.next(), method, path, condition, body).await?;
        match (response.status, response.code()) {
            (200 | 204, _) if response.etag == etag => Ok(Reply::Written { commit_ts: None }),
            (200 | 204, _) => Err(unexpected_value(format!("ETag {}, not {etag}", response.etag).as_bytes())),
            (404, "NoSuchKey") => Ok(Reply::CompareFailed(None)),
            (412, _) => Ok(Reply::CompareFailed(Some(Seen { value: None, commit_ts: None }))),
            _ => Err(response.error()),
        }
    }
}

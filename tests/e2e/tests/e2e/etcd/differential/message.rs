//! The requests that get one response, in a form that does not depend on the method.

use drover_etcdtypes::{Client, pb};
use futures::stream;
use tonic::{Code, Status};

/// A response, or the code and text of an error.
pub type Outcome<T = Response> = Result<T, (Code, String)>;

pub fn failure(status: Status) -> (Code, String) {
    (status.code(), status.message().to_owned())
}

macro_rules! methods {
    ($($name:ident($request:ident, $response:ident, $send:path),)*) => {
        #[derive(Debug, Clone)]
        pub enum Request {
            $($name(pb::$request),)*
        }

        #[derive(Debug, Clone, PartialEq)]
        pub enum Response {
            $($name(pb::$response),)*
        }

        impl Request {
            pub const METHODS: &[&str] = &[$(stringify!($name),)*];

            pub fn method(&self) -> &'static str {
                match self {
                    $(Self::$name(_) => stringify!($name),)*
                }
            }

            pub async fn send(self, client: &Client) -> Outcome {
                match self {
                    $(Self::$name(request) => $send(client, request).await.map(Response::$name).map_err(failure),)*
                }
            }
        }

        impl Response {
            pub fn header(&mut self) -> &mut Option<pb::ResponseHeader> {
                match self {
                    $(Self::$name(response) => &mut response.header,)*
                }
            }
        }
    };
}

methods! {
    Range(RangeRequest, RangeResponse, Client::call),
    Put(PutRequest, PutResponse, Client::call),
    Delete(DeleteRangeRequest, DeleteRangeResponse, Client::call),
    Txn(TxnRequest, TxnResponse, Client::call),
    Compact(CompactionRequest, CompactionResponse, Client::call),
    Grant(LeaseGrantRequest, LeaseGrantResponse, Client::call),
    Revoke(LeaseRevokeRequest, LeaseRevokeResponse, Client::call),
    KeepAlive(LeaseKeepAliveRequest, LeaseKeepAliveResponse, keep_alive),
    TimeToLive(LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Client::call),
    Leases(LeaseLeasesRequest, LeaseLeasesResponse, Client::call),
}

impl Request {
    pub fn may_write(&self) -> bool {
        !matches!(self, Self::Range(_) | Self::KeepAlive(_) | Self::TimeToLive(_) | Self::Leases(_))
    }
}

async fn keep_alive(client: &Client, request: pb::LeaseKeepAliveRequest) -> Result<pb::LeaseKeepAliveResponse, Status> {
    let response = client.stream(stream::iter([request])).await?.message().await?;
    response.ok_or_else(|| Status::unknown("the stream ended without a response"))
}

//! Runs the `lease` workload. A completion's `found` says whether the lease existed.

use drover_checkers::history::Completion;
use drover_client::{Error, Reason};
use drover_etcdtypes::pb;
use tonic::{Code, Status};

use super::{EtcdClient, bounded, put};
use crate::workload::Request;

pub async fn lease(client: &EtcdClient, request: &Request) -> Result<Completion, Error> {
    if request.f != "all-expired" {
        return bounded(send(client, request)).await;
    }
    match &client.call(pb::LeaseLeasesRequest {}).await?.leases[..] {
        [] => Ok(Completion::ok(request.value.clone())),
        left => Err(Error::definite(Reason::FailedPrecondition, format!("these leases have not expired: {left:?}"))),
    }
}

async fn send(client: &EtcdClient, Request { f, value }: &Request) -> Result<Completion, Status> {
    let node = client.next_node();
    let mut completion = Completion::ok(value.clone());
    let [id, ttl] = ["lease", "ttl"].map(|name| value[name].as_i64().unwrap_or(0));
    let found = match *f {
        "grant" => node.call(pb::LeaseGrantRequest { id, ttl }).await.map(|_| true),
        "revoke" => node.call(pb::LeaseRevokeRequest { id }).await.map(|_| true),
        "time-to-live" => {
            node.call(pb::LeaseTimeToLiveRequest { id, keys: true }).await.map(|left| left.granted_ttl > 0)
        }
        "keep-alive" => {
            let mut responses = node.stream(futures::stream::iter([pb::LeaseKeepAliveRequest { id }])).await?;
            responses.message().await?.map(|renewed| renewed.ttl > 0).ok_or_else(|| Status::unknown("the stream ended"))
        }
        _ => {
            let request =
                pb::PutRequest { lease: id, ..put(value["key"].as_str().unwrap_or_default(), &value["value"]) };
            node.call(request).await.inspect(|written| completion.ts = Some(client.at(written.header))).map(|_| true)
        }
    };
    let found = found.or_else(|status| if status.code() == Code::NotFound { Ok(false) } else { Err(status) })?;
    completion.value["found"] = found.into();
    Ok(completion)
}

//! The unary methods of the Election service.

use tonic::Code;

use super::keys;
use super::queue::{self, Winner};
use crate::pb::election::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use crate::{Call, Error, Result, kv};

/// Fails if the candidate's key is deleted while it waits. etcd would report a leader that has no key.
pub(crate) async fn campaign(call: &Call, request: CampaignRequest) -> Result<CampaignResponse> {
    let CampaignRequest { name, lease, value } = request;
    let Winner { header, kv } = queue::win(call, name.clone(), value, lease).await?.ok_or_else(not_leader)?;
    let leader = LeaderKey { name, key: kv.key, rev: kv.create_revision, lease: kv.lease };
    Ok(CampaignResponse { header, leader: Some(leader) })
}

pub(crate) async fn proclaim(call: &Call, request: ProclaimRequest) -> Result<ProclaimResponse> {
    let LeaderKey { key, rev, lease, .. } = request.leader.ok_or_else(missing_leader)?;
    let put = keys::put(&key, request.value, queue::lease_or_default(call, lease).await?);
    let response = kv::txn(call, keys::if_created_at(&key, rev, put)).await?;
    response.succeeded.then_some(ProclaimResponse { header: response.header }).ok_or_else(not_leader)
}

pub(crate) async fn leader(call: &Call, request: LeaderRequest) -> Result<LeaderResponse> {
    let mut response = kv::range(call, keys::oldest(&request.name)).await?;
    let kv = response.kvs.pop().ok_or_else(|| Error::new(Code::Unknown, "election: no leader"))?;
    Ok(LeaderResponse { header: response.header, kv: Some(kv) })
}

/// Also succeeds if the caller no longer leads.
pub(crate) async fn resign(call: &Call, request: ResignRequest) -> Result<ResignResponse> {
    let LeaderKey { key, rev, .. } = request.leader.ok_or_else(missing_leader)?;
    Ok(ResignResponse { header: kv::txn(call, keys::if_created_at(&key, rev, keys::delete(&key))).await?.header })
}

fn not_leader() -> Error {
    Error::new(Code::Unknown, "election: not leader")
}

fn missing_leader() -> Error {
    Error::new(Code::Unknown, "\"leader\" field must be provided")
}

//! Serves [`KeyspacesService`] over gRPC.

use std::time::Instant;

use drover_types::Error;
use drover_wire::error_to_status;
use drover_wire::proto::v1;
use drover_wire::proto::v1::keyspaces_server::Keyspaces;
use tonic::Request;

use super::KeyspacesService;
use crate::services::call::{self, Reply, grpc_timeout, respond};
use crate::services::mask::{HasKeys, Mask};

impl KeyspacesService {
    /// Runs a change whose caller may lack grants. Its errors name only keyspaces and their prefixes.
    async fn for_operator<M, T: HasKeys, F: Future<Output = Result<T, Error>>>(
        &self,
        request: Request<M>,
        timeout_ms: fn(&M) -> u32,
        change: impl FnOnce(M, Instant) -> F,
    ) -> Reply<T> {
        let deadline = self.0.deadline(timeout_ms(request.get_ref()), grpc_timeout(request.metadata()));
        let mask = Mask::of(&call::caller_of(&request)?, &self.0).map_err(|error| error_to_status(&error))?;
        respond(change(request.into_inner(), deadline).await.map(|changed| mask.apply(changed)))
    }
}

#[tonic::async_trait]
impl Keyspaces for KeyspacesService {
    async fn create(&self, request: Request<v1::CreateKeyspaceRequest>) -> Reply<v1::Keyspace> {
        let caller = call::caller_of(&request)?;
        self.for_operator(request, |request| request.timeout_ms, |request, by| self.create_for(&caller, request, by))
            .await
    }

    async fn adopt(&self, request: Request<v1::AdoptKeyspaceRequest>) -> Reply<v1::Keyspace> {
        self.for_operator(request, |request| request.timeout_ms, |request, by| self.change(request.into(), by)).await
    }

    async fn set_legacy(&self, request: Request<v1::SetKeyspaceLegacyRequest>) -> Reply<v1::Keyspace> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.change(request.into_inner().into(), deadline).await)
    }

    async fn drop(&self, request: Request<v1::DropKeyspaceRequest>) -> Reply<v1::Keyspace> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.change(request.into_inner().into(), deadline).await)
    }

    async fn create_served(&self, request: Request<v1::CreateServedKeyspaceRequest>) -> Reply<v1::Keyspace> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.change(request.into_inner().into(), deadline).await)
    }

    async fn attach(&self, request: Request<v1::AttachKeyspaceRequest>) -> Reply<v1::Keyspace> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.change(request.into_inner().into(), deadline).await)
    }

    async fn detach(&self, request: Request<v1::DetachKeyspaceRequest>) -> Reply<v1::Keyspace> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.change(request.into_inner().into(), deadline).await)
    }

    async fn set_history(&self, request: Request<v1::SetKeyspaceHistoryRequest>) -> Reply<v1::Keyspace> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.change(request.into_inner().into(), deadline).await)
    }

    async fn set_quota(&self, request: Request<v1::SetKeyspaceQuotaRequest>) -> Reply<v1::Keyspace> {
        self.for_operator(request, |request| request.timeout_ms, |request, by| self.change(request.into(), by)).await
    }

    async fn set_policy(&self, request: Request<v1::SetKeyspacePolicyRequest>) -> Reply<v1::KeyspacesStatus> {
        self.for_operator(request, |request| request.timeout_ms, |request, by| self.change_policy(request.into(), by))
            .await
    }

    async fn change_standby(&self, request: Request<v1::ChangeStandbyRequest>) -> Reply<v1::Standby> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.step(request.into_inner(), deadline).await)
    }

    async fn set_writes(&self, request: Request<v1::SetWritesRequest>) -> Reply<v1::KeyspacesStatus> {
        self.for_operator(request, |request| request.timeout_ms, |request, by| self.stop_writes(request, by)).await
    }

    async fn get(&self, request: Request<v1::GetKeyspaceRequest>) -> Reply<v1::Keyspace> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.one(&call::caller_of(&request)?, request.into_inner(), deadline).await)
    }

    async fn status(&self, request: Request<v1::GetKeyspacesStatusRequest>) -> Reply<v1::KeyspacesStatus> {
        let deadline = self.0.deadline(request.get_ref().timeout_ms, grpc_timeout(request.metadata()));
        respond(self.list(&call::caller_of(&request)?, request.get_ref().with_sizes, deadline).await)
    }
}

//! An authorized request's access to the management services.

use std::sync::Arc;
use std::time::Instant;

use axum::Extension;
use axum::extract::FromRequestParts;
use axum::extract::rejection::ExtensionRejection;
use axum::http::HeaderMap;
use axum::http::request::Parts;
use bytes::Bytes;
use drover_coordinator::Coordinator;
use drover_front::Session;
use drover_types::Error;
use ring::digest::{SHA256, digest};

use super::api::Services;
use crate::services::mask::{HasKeys, Mask, masked};

pub(super) const IDEMPOTENCY_KEY: &str = "Idempotency-Key";

/// Only the gate creates a call, so a handler cannot reach a service without authorization.
#[derive(Clone)]
pub struct Call {
    pub services: Arc<Services>,
    pub session: Session,
    /// The name for the audit log.
    pub actor: String,
    /// The same for all requests of one user with one idempotency key.
    pub request_id: Bytes,
    /// Whether the origin checks allow keys. Grants still apply.
    pub may_reach_keys: bool,
}

impl<S: Send + Sync> FromRequestParts<S> for Call {
    type Rejection = ExtensionRejection;

    async fn from_request_parts(parts: &mut Parts, state: &S) -> Result<Self, Self::Rejection> {
        Extension::from_request_parts(parts, state).await.map(|Extension(call)| call)
    }
}

impl Call {
    pub fn new(services: Arc<Services>, session: Session, headers: &HeaderMap, may_reach_keys: bool) -> Self {
        let actor = actor_of(&session);
        let request_id = match headers.get(IDEMPOTENCY_KEY).filter(|key| !key.is_empty()) {
            Some(key) => digest(&SHA256, &[actor.as_bytes(), key.as_bytes()].join(&0)).as_ref()[..16].to_vec(),
            None => rand::random::<[u8; 16]>().to_vec(),
        };
        Self { services, session, actor, request_id: request_id.into(), may_reach_keys }
    }

    /// For routes, keyspaces and timestamps. Keys go through the session.
    pub fn coordinator(&self) -> &Coordinator {
        self.services.nodes.view().front.coordinator()
    }

    /// Runs a management method, and hides the keys that the caller may not read.
    pub(crate) async fn masked<T: HasKeys>(&self, method: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
        masked(self.session.caller(), &self.services.nodes.view().front, method).await
    }

    pub(crate) fn mask(&self) -> Result<Mask, Error> {
        Mask::of(self.session.caller(), &self.services.nodes.view().front)
    }

    /// The deadline after `timeout_ms`, or after the node's default if that is 0.
    pub fn deadline(&self, timeout_ms: u32) -> Instant {
        self.services.nodes.view().front.deadline(timeout_ms, None)
    }
}

pub(super) fn actor_of(session: &Session) -> String {
    session.caller().name().unwrap_or("http").to_owned()
}

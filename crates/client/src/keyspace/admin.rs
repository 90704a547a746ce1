//! Creates, adopts, inspects and drops keyspaces.

use std::time::Duration;

use bytes::Bytes;
use drover_types::{Error, Reason};
use drover_wire::proto::v1;

use crate::{Client, Keyspace, KeyspaceState, KeyspacesStatus};

/// The cluster version from which every node checks what a drop expects.
const EXPECTATIONS_VERSION: (u32, u32) = (0, 9);

/// Options for [`Client::create_keyspace`]. The default creates an empty keyspace.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct KeyspaceOptions {
    /// The prefix of `default` that holds the keys now.
    pub prefix: Option<Bytes>,
    /// Whether to adopt the prefix at once. `None` follows the cluster's policy.
    pub adopt: Option<bool>,
}

impl KeyspaceOptions {
    /// A keyspace whose key `k` is `prefix + k` of `default`.
    pub fn from_prefix(prefix: impl Into<Bytes>) -> Self {
        Self { prefix: Some(prefix.into()), adopt: None }
    }

    /// Overrides the cluster's policy.
    #[must_use]
    pub fn adopt(self, adopt: bool) -> Self {
        Self { adopt: Some(adopt), ..self }
    }
}

/// Limits for [`Client::adopt_keyspace`]. `None` leaves a limit unchanged.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdoptOptions {
    /// The longest that one attempt to switch may pause requests.
    pub max_pause: Option<Duration>,
    /// Maximum copy rate, or zero for no limit.
    pub max_bytes_per_second: Option<u64>,
}

impl AdoptOptions {
    /// Sets the maximum pause.
    #[must_use]
    pub fn max_pause(self, pause: Duration) -> Self {
        Self { max_pause: Some(pause), ..self }
    }

    /// Sets the maximum copy rate.
    #[must_use]
    pub fn max_bytes_per_second(self, rate: u64) -> Self {
        Self { max_bytes_per_second: Some(rate), ..self }
    }
}

impl Client {
    /// Creates a keyspace. If one exists with this name and prefix, returns it unchanged.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, or `FAILED_PRECONDITION` if the name is taken or the prefix overlaps another keyspace's.
    /// Unknown if a response was lost; retrying is safe.
    pub async fn create_keyspace(&self, name: &str, options: KeyspaceOptions, actor: &str) -> Result<Keyspace, Error> {
        // On the wire, an empty prefix means none.
        if options.prefix.as_ref().is_some_and(Bytes::is_empty) {
            let message = "the prefix is empty; nothing was changed; omit it to create an empty keyspace";
            return Err(Error::definite(Reason::InvalidArgument, message));
        }
        let prefix = options.prefix.unwrap_or_default();
        let adopt = options.adopt;
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| {
            let request = v1::CreateKeyspaceRequest {
                name: name.to_owned(),
                prefix: prefix.clone(),
                adopt,
                request_id,
                actor,
                timeout_ms,
            };
            async move { node.keyspaces().create(request).await }
        });
        call.await
    }

    /// Starts moving an alias's keys out of its prefix, or changes the limits of a running adoption.
    /// [`Client::keyspace_status`] reports the progress.
    ///
    /// # Errors
    /// `INVALID_ARGUMENT`, or `FAILED_PRECONDITION` for an unknown name. Unknown if a response was lost; retrying is safe.
    pub async fn adopt_keyspace(&self, name: &str, options: AdoptOptions, actor: &str) -> Result<Keyspace, Error> {
        let max_pause_ms = options.max_pause.map(|pause| u32::try_from(pause.as_millis()).unwrap_or(u32::MAX));
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| {
            let request = v1::AdoptKeyspaceRequest {
                name: name.to_owned(),
                max_pause_ms,
                max_bytes_per_second: options.max_bytes_per_second,
                request_id,
                actor,
                timeout_ms,
            };
            async move { node.keyspaces().adopt(request).await }
        });
        call.await
    }

    /// Makes `default` refuse the keys under an adopted prefix, or forward them to the keyspace again.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` unless the adoption is complete. Unknown if a response was lost.
    pub async fn set_keyspace_legacy(&self, name: &str, refuse: bool, actor: &str) -> Result<Keyspace, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::SetKeyspaceLegacyRequest { name: name.to_owned(), refuse, request_id, actor, timeout_ms };
            node.keyspaces().set_legacy(request).await
        });
        call.await
    }

    /// Starts removing a keyspace and all of its keys. Dropping an alias removes only the name.
    ///
    /// # Errors
    /// `FAILED_PRECONDITION` during an adoption, or while its prefix is forwarded. Unknown if a response was lost.
    pub async fn drop_keyspace(&self, name: &str, actor: &str) -> Result<Keyspace, Error> {
        self.send_drop(name, None, KeyspaceState::Unspecified, actor).await
    }

    /// Like [`Client::drop_keyspace`], but only if the keyspace still has the id and the state of `seen`. So the drop of
    /// an alias cannot delete keys, even if an adoption finishes meanwhile.
    ///
    /// # Errors
    /// Also `FAILED_PRECONDITION` if the keyspace has changed, or if the cluster version is below 0.9.
    pub async fn drop_keyspace_if_unchanged(&self, seen: &Keyspace, actor: &str) -> Result<Keyspace, Error> {
        // A node of an earlier release would ignore the expectation, and drop the keyspace.
        let version = self.cluster_version(actor).await.map_err(Error::for_read)?;
        if version.is_none_or(|version| (version.major, version.minor) < EXPECTATIONS_VERSION) {
            let message = "a drop that checks the keyspace's state requires cluster version 0.9; nothing was changed; \
                           finish the upgrade, or drop it without that check";
            return Err(Error::definite(Reason::FailedPrecondition, message));
        }
        self.send_drop(&seen.name, Some(seen.id), seen.state(), actor).await
    }

    async fn send_drop(
        &self,
        name: &str,
        expected_id: Option<u32>,
        expected_state: KeyspaceState,
        actor: &str,
    ) -> Result<Keyspace, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::DropKeyspaceRequest {
                name: name.to_owned(),
                request_id,
                actor,
                timeout_ms,
                expected_id,
                expected_state: expected_state.into(),
            };
            node.keyspaces().drop(request).await
        });
        call.await
    }

    /// Sets whether [`Client::create_keyspace`] adopts a prefix by default. Existing keyspaces stay where they are.
    ///
    /// # Errors
    /// Unknown if a response was lost.
    pub async fn set_keyspace_policy(&self, adopt: bool, actor: &str) -> Result<KeyspacesStatus, Error> {
        let call = self.change_as(actor, |node, request_id, actor, timeout_ms| async move {
            let request = v1::SetKeyspacePolicyRequest { adopt, request_id, actor, timeout_ms };
            node.keyspaces().set_policy(request).await
        });
        call.await
    }

    /// Returns one keyspace. Its progress and size are left out unless the user may see all keys.
    ///
    /// # Errors
    /// See [`Client::keyspace`].
    pub async fn keyspace_status(&self, name: &str, with_sizes: bool) -> Result<Keyspace, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.keyspaces().get(v1::GetKeyspaceRequest { name: name.to_owned(), with_sizes, timeout_ms }).await
        });
        call.await
    }

    /// Returns the policy, the bootstrap phase and every keyspace, starting with `default`.
    ///
    /// # Errors
    /// Always definite.
    pub async fn keyspaces(&self, with_sizes: bool) -> Result<KeyspacesStatus, Error> {
        let call = self.read_any_node(|node, timeout_ms| async move {
            node.keyspaces().status(v1::GetKeyspacesStatusRequest { with_sizes, timeout_ms }).await
        });
        call.await
    }
}

//! The parts of the keyspaces' status.

use drover_wire::proto::v1;
use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{present, variant};

/// What happens to requests for the prefix in `default`.
#[derive(Debug, PartialEq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Legacy {
    Forward,
    Refuse,
}

impl Legacy {
    /// `None` for a keyspace that was not created from a prefix.
    pub fn of(keyspace: &v1::Keyspace) -> Option<Self> {
        (!keyspace.prefix.is_empty()).then_some(if keyspace.refuse { Self::Refuse } else { Self::Forward })
    }

    /// The serialized name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Forward => "forward",
            Self::Refuse => "refuse",
        }
    }
}

/// The conversion of grants on adopted prefixes into grants on their keyspaces.
#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Bootstrap {
    /// `pending` or `complete`.
    state: String,
    tries: Tries,
}

impl From<v1::KeyspaceBootstrap> for Bootstrap {
    fn from(bootstrap: v1::KeyspaceBootstrap) -> Self {
        Self { state: variant(bootstrap.state().as_str_name()), tries: bootstrap.tries.unwrap_or_default().into() }
    }
}

#[derive(Debug, Serialize, ToSchema)]
#[non_exhaustive]
pub struct Tries {
    attempts: u64,
    last_attempt_unix_ms: Option<u64>,
    last_error: Option<String>,
}

impl From<v1::Tries> for Tries {
    fn from(tries: v1::Tries) -> Self {
        let v1::Tries { attempts, last_attempt_unix_ms, last_error } = tries;
        Self { attempts, last_attempt_unix_ms: present(last_attempt_unix_ms), last_error: present(last_error) }
    }
}

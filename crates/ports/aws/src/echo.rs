//! The rules for *echoed* settings: those that Drover stores and reports back but does not implement, so that tools
//! such as Terraform see what they configured.

use drover_kit::adapter::Version;
use serde_json::{Map, Value};

use crate::{Error, Result};

const MAX_POLICY_BYTES: usize = 20 << 10;

/// Decides which echoed settings a request may store.
///
/// A *protection* is a setting for backups, encryption or an IAM policy. Echoing one could make a user believe that
/// data is protected, so the operator must opt in.
#[derive(Debug, Clone, Copy)]
#[non_exhaustive]
pub struct Echo {
    /// The setting `aws.echo_protections`.
    pub has_protections: bool,
    /// Whether the cluster version has reached [`Echo::SINCE`].
    pub is_storable: bool,
}

impl Echo {
    /// The first cluster version that can store echoed settings.
    pub const SINCE: Version = Version::new(0, 5);

    /// Creates the rules for one request.
    pub const fn new(has_protections: bool, is_storable: bool) -> Self {
        Self { has_protections, is_storable }
    }

    /// Checks that a request may enable a protection. Disabling one is always allowed.
    pub fn admit(self, protection: &str) -> Result<()> {
        if !self.has_protections {
            let advice =
                "omit this setting, or have the nodes accept it without effect by setting aws.echo_protections";
            return Err(Error::unsupported(format_args!("{protection} ({advice})")));
        }
        if !self.is_storable {
            let message = format!(
                "aws.echo_protections needs cluster version {}; nothing was changed; finish the upgrade",
                Self::SINCE
            );
            return Err(Error::new("FailedPreconditionException", message));
        }
        Ok(())
    }

    /// Checks that a request may store this IAM policy. Its statements are not read.
    pub fn admit_policy(self, policy: &str) -> Result<()> {
        self.admit("IAM policies, only grants")?;
        if policy.len() > MAX_POLICY_BYTES || serde_json::from_str::<Map<String, Value>>(policy).is_err() {
            return Err(Error::validation(format!(
                "A policy must be a JSON object of at most {MAX_POLICY_BYTES} bytes"
            )));
        }
        Ok(())
    }
}

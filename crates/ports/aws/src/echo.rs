//! The rules for *echoed* settings: those that Drover stores and reports back but does not implement, so that tools
//! such as Terraform see what they configured.

use serde_json::{Map, Value};

use crate::{Error, Result};

const MAX_POLICY_BYTES: usize = 20 << 10;

/// Decides whether a request may store a protection.
///
/// A *protection* is a setting for backups, encryption or an IAM policy. Echoing one could make a user believe that
/// data is protected, so the operator must opt in.
#[derive(Debug, Clone, Copy, Default)]
pub struct Echo {
    /// The setting `aws.echo_protections`.
    pub has_protections: bool,
}

impl Echo {
    /// Checks that a request may enable a protection. Disabling one is always allowed.
    pub fn admit(self, protection: &str) -> Result<()> {
        if !self.has_protections {
            let advice =
                "omit this setting, or have the nodes accept it without effect by setting aws.echo_protections";
            return Err(Error::unsupported(format_args!("{protection} ({advice})")));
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

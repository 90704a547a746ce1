//! Continuous backups, encryption and resource policies. Drover has none of them, so only a node with
//! `aws.echo_protections` enables or reports one.

use std::sync::Arc;

use md5::{Digest, Md5};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{visible, writable};
use crate::dynamodb::database::Database;
use crate::dynamodb::errors::constraint;
use crate::dynamodb::names::check_length;
use crate::dynamodb::schema::{Effect, alter};
use crate::dynamodb::table::{Protections, Table};
use crate::{Call, Dialect, Echo, Error, Params, Reply, Result};

const MAX_RECOVERY_DAYS: i64 = 35;
const MAX_KEY_BYTES: usize = 2048;
/// Terraform enables recovery in a second request, and plans to replace a new table if that fails.
const TAINT_ADVICE: &str = "; if Terraform has just created the table, `untaint` it, or the next apply replaces it";

impl Protections {
    /// Takes the parameters of `CreateTable` or `UpdateTable`.
    pub(super) fn update(&mut self, params: Params<'_>, echo: Echo) -> Result<()> {
        if let Some(specification) = params.object("SSESpecification")? {
            self.kms_key = None;
            if specification.boolean("Enabled")? == Some(true) {
                echo.admit("encryption with KMS")?;
                let key = specification.string("KMSMasterKeyId")?.unwrap_or_default();
                check_length(&key, key.len(), "sSESpecification.kMSMasterKeyId", 0..=MAX_KEY_BYTES)?;
                self.kms_key = Some(key.into());
            }
        }
        if let Some(policy) = params.string("ResourcePolicy")? {
            echo.admit_policy(policy)?;
            self.policy = Some(policy.into());
        }
        Ok(())
    }

    pub(super) fn describe(&self, description: &mut Value) {
        let Some(key) = &self.kms_key else { return };
        description["SSEDescription"] = json!({"Status": "ENABLED", "SSEType": "KMS"});
        if !key.is_empty() {
            description["SSEDescription"]["KMSMasterKeyArn"] = key.as_str().into();
        }
    }
}

pub(crate) async fn describe_continuous_backups(db: &Database, call: &Call) -> Result<Reply> {
    let table = visible(db, call, "TableName").await.map_err(|error| backups_error(call, error))?;
    Ok(backups(call, &table))
}

pub(crate) async fn update_continuous_backups(db: &Database, call: &Call) -> Result<Reply> {
    const SWITCH: &str = "PointInTimeRecoveryEnabled";
    let name = writable(db, call, "TableName").await?;
    let specification = call.params().required_object("PointInTimeRecoverySpecification")?;
    let enables = specification.boolean(SWITCH)?.ok_or_else(|| Error::missing(SWITCH))?;
    let days = specification.integer("RecoveryPeriodInDays")?.unwrap_or(MAX_RECOVERY_DAYS);
    if enables {
        let admitted = call.echo.admit("DynamoDB's point-in-time recovery, only `drover backup`");
        admitted.map_err(|error| refusal(call, &error, TAINT_ADVICE))?;
        if !(1..=MAX_RECOVERY_DAYS).contains(&days) {
            let path = "pointInTimeRecoverySpecification.recoveryPeriodInDays";
            return Err(constraint(days, path, format_args!("have value from 1 to {MAX_RECOVERY_DAYS}")));
        }
    }
    let switch = move |table: &mut Table| {
        table.protections.recovery_days = enables.then_some(days);
        Ok(Effect::Settings)
    };
    Ok(backups(call, &alter(db, call, name, switch).await.map_err(|error| backups_error(call, error))?))
}

/// Builds a `ContinuousBackupsDescription`. It has no restorable times, since no backups are taken.
fn backups(call: &Call, table: &Table) -> Reply {
    let recovery = match table.protections.recovery_days.filter(|_| call.echo.has_protections) {
        Some(days) => json!({"PointInTimeRecoveryStatus": "ENABLED", "RecoveryPeriodInDays": days}),
        None => json!({"PointInTimeRecoveryStatus": "DISABLED"}),
    };
    let status = if call.echo.has_protections { "ENABLED" } else { "DISABLED" };
    let description = json!({"ContinuousBackupsStatus": status, "PointInTimeRecoveryDescription": recovery});
    json!({"ContinuousBackupsDescription": description}).into()
}

/// The operations on backups have their own error for a missing table.
fn backups_error(call: &Call, error: Error) -> Error {
    match (error.name(Dialect::DynamoDb), call.params().required_string("TableName")) {
        ("ResourceNotFoundException", Ok(name)) => {
            Error::new("TableNotFoundException", format!("Table not found: {name}"))
        }
        _ => error,
    }
}

/// The error for a refused protection. Without `aws.echo_protections` it is `UnknownOperationException`, by which
/// programs recognize a server that lacks the operation.
fn refusal(call: &Call, error: &Error, advice: &str) -> Error {
    let name = if call.echo.has_protections { error.name(Dialect::DynamoDb) } else { "UnknownOperationException" };
    Error::new(name, format!("{}{advice}", error.message()))
}

pub(crate) async fn get_resource_policy(db: &Database, call: &Call) -> Result<Reply> {
    let table = visible(db, call, "ResourceArn").await?;
    match table.protections.policy.as_deref().filter(|_| call.echo.has_protections) {
        Some(policy) => Ok(json!({"Policy": policy, "RevisionId": revision(policy)}).into()),
        None => Err(Error::new("PolicyNotFoundException", format!("Table {} has no policy", table.name))),
    }
}

pub(crate) async fn put_resource_policy(db: &Database, call: &Call) -> Result<Reply> {
    let name = writable(db, call, "ResourceArn").await?;
    let policy = call.params().required_string("Policy")?;
    call.echo.admit_policy(policy).map_err(|error| refusal(call, &error, ""))?;
    replace_policy(db, call, name, Some(policy.into())).await?;
    Ok(json!({"RevisionId": revision(policy)}).into())
}

pub(crate) async fn delete_resource_policy(db: &Database, call: &Call) -> Result<Reply> {
    let deleted = replace_policy(db, call, writable(db, call, "ResourceArn").await?, None).await?;
    Ok(deleted.map_or_else(Reply::empty, |revision| json!({"RevisionId": revision}).into()))
}

/// Returns the revision of the previous policy.
async fn replace_policy(db: &Database, call: &Call, name: &str, policy: Option<String>) -> Result<Option<String>> {
    let expected = call.params().string("ExpectedRevisionId")?.map(str::to_owned);
    let previous = Arc::new(Mutex::new(None));
    let found = Arc::clone(&previous);
    let replace = move |table: &mut Table| {
        let current = table.protections.policy.as_deref().map(revision);
        if expected.as_ref().is_some_and(|expected| expected != current.as_deref().unwrap_or("NO_POLICY")) {
            let message = "The policy does not have the expected revision; nothing was changed; read it again";
            return Err(Error::new("PolicyNotFoundException", message));
        }
        *found.lock() = current;
        table.protections.policy.clone_from(&policy);
        Ok(Effect::Settings)
    };
    alter(db, call, name, replace).await?;
    Ok(previous.lock().take())
}

/// A policy's `RevisionId`. It is a digest, because putting the same policy again must keep its revision.
fn revision(policy: &str) -> String {
    u128::from_be_bytes(Md5::digest(policy).into()).to_string()
}

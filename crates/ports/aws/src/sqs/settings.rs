//! The attributes of a queue that a client can set, as text.

use std::ops::RangeInclusive;

use serde_json::{Value, json};

use crate::Result;
use crate::sqs::error;
use crate::sqs::name::Name;
use crate::sqs::rows::{Redrive, Settings, Sources};

pub(crate) const MAX_MESSAGE_BYTES: u64 = 1 << 20;
pub(crate) const DELAY_S: RangeInclusive<u64> = 0..=900;
pub(crate) const VISIBILITY_S: RangeInclusive<u64> = 0..=43_200;
pub(crate) const WAIT_S: RangeInclusive<u64> = 0..=20;
const RETENTION_S: RangeInclusive<u64> = 1..=1_209_600;
const MAX_POLICY_BYTES: usize = 4096;
const MAX_SOURCES: usize = 10;

/// The words for false and true.
const BOOLEAN: [&str; 2] = ["false", "true"];
const SCOPE: [&str; 2] = ["queue", "messageGroup"];
const THROUGHPUT: [&str; 2] = ["perQueue", "perMessageGroupId"];

impl Default for Settings {
    fn default() -> Self {
        Self {
            delay_s: 0,
            max_message_bytes: MAX_MESSAGE_BYTES,
            retention_s: 345_600,
            wait_s: 0,
            visibility_s: 30,
            deduplicates_content: false,
            deduplicates_per_group: false,
            throughput_per_group: false,
            redrive: None,
            allowed_sources: None,
        }
    }
}

impl Settings {
    /// Sets one attribute of `queue`.
    pub fn set(&mut self, queue: &Name, name: &str, text: &str) -> Result<()> {
        let number = |range: RangeInclusive<u64>| {
            text.parse().ok().filter(|value| range.contains(value)).ok_or_else(|| {
                error::invalid_attribute(name, format!("Must be an integer from {} to {}", range.start(), range.end()))
            })
        };
        let flag = |words: [&str; 2]| match words.iter().position(|word| word.eq_ignore_ascii_case(text)) {
            Some(index) => Ok(index == 1),
            None => Err(error::invalid_attribute(name, format!("Must be {}", words.join(" or ")))),
        };
        match name {
            "DelaySeconds" => self.delay_s = number(DELAY_S)?,
            "MaximumMessageSize" => self.max_message_bytes = number(1024..=MAX_MESSAGE_BYTES)?,
            "MessageRetentionPeriod" => self.retention_s = number(RETENTION_S)?,
            "ReceiveMessageWaitTimeSeconds" => self.wait_s = number(WAIT_S)?,
            "VisibilityTimeout" => self.visibility_s = number(VISIBILITY_S)?,
            "ContentBasedDeduplication" if queue.is_fifo() => self.deduplicates_content = flag(BOOLEAN)?,
            "DeduplicationScope" if queue.is_fifo() => self.deduplicates_per_group = flag(SCOPE)?,
            "FifoThroughputLimit" if queue.is_fifo() => self.throughput_per_group = flag(THROUGHPUT)?,
            "RedrivePolicy" => self.redrive = policy(name, text, redrive)?,
            "RedriveAllowPolicy" => self.allowed_sources = policy(name, text, allowed_sources)?,
            "FifoQueue" if flag(BOOLEAN)? != queue.is_fifo() => {
                return Err(error::invalid_attribute(name, "Modifying queue type is not supported"));
            }
            // `operations::echoed` stores the policy and the encryption.
            "SqsManagedSseEnabled" => _ = flag(BOOLEAN)?,
            "FifoQueue" | "Policy" | "KmsMasterKeyId" | "KmsDataKeyReusePeriodSeconds" => {}
            _ => return Err(error::unknown_attribute(name)),
        }
        Ok(())
    }

    /// Every attribute that the metadata row stores, and its value if `queue` has one.
    pub fn show(&self, queue: &Name) -> Vec<(&'static str, Option<String>)> {
        let number = |value: u64| Some(value.to_string());
        let fifo = |words: [&str; 2], flag: bool| queue.is_fifo().then(|| words[usize::from(flag)].to_owned());
        let redrive = |policy: &Redrive| {
            json!({"deadLetterTargetArn": policy.target_arn, "maxReceiveCount": policy.max_receives}).to_string()
        };
        vec![
            ("DelaySeconds", number(self.delay_s)),
            ("MaximumMessageSize", number(self.max_message_bytes)),
            ("MessageRetentionPeriod", number(self.retention_s)),
            ("ReceiveMessageWaitTimeSeconds", number(self.wait_s)),
            ("VisibilityTimeout", number(self.visibility_s)),
            ("FifoQueue", fifo(BOOLEAN, true)),
            ("ContentBasedDeduplication", fifo(BOOLEAN, self.deduplicates_content)),
            ("DeduplicationScope", fifo(SCOPE, self.deduplicates_per_group)),
            ("FifoThroughputLimit", fifo(THROUGHPUT, self.throughput_per_group)),
            ("RedrivePolicy", self.redrive.as_ref().map(redrive)),
            ("RedriveAllowPolicy", self.allowed_sources.as_ref().map(show_sources)),
        ]
    }

    pub fn dead_letter_queue(&self) -> Option<Name> {
        Name::from_arn(&self.redrive.as_ref()?.target_arn)
    }

    /// Whether `source` may name this queue in its redrive policy.
    pub fn allows(&self, source: &Name) -> bool {
        self.allowed_sources.as_ref().is_none_or(|sources| {
            sources.all || sources.arns.iter().any(|arn| Name::from_arn(arn).as_ref() == Some(source))
        })
    }
}

/// An empty text or object removes a policy.
fn policy<T>(name: &str, text: &str, read: fn(&Value) -> Result<T, &'static str>) -> Result<Option<T>> {
    let result = match text.len() {
        0 => Ok(None),
        1..=MAX_POLICY_BYTES => match serde_json::from_str(text) {
            Ok(Value::Object(members)) if members.is_empty() => Ok(None),
            Ok(policy @ Value::Object(_)) => read(&policy).map(Some),
            _ => Err("The policy is not a valid JSON map"),
        },
        _ => Err("The policy is too long"),
    };
    result.map_err(|reason| error::invalid(name, text, reason))
}

fn arn(value: &Value) -> Option<String> {
    value.as_str().filter(|arn| Name::from_arn(arn).is_some()).map(str::to_owned)
}

fn redrive(policy: &Value) -> Result<Redrive, &'static str> {
    let count = &policy["maxReceiveCount"];
    let count = count.as_u64().or_else(|| count.as_str()?.parse().ok()).filter(|count| (1..=1000).contains(count));
    Ok(Redrive {
        target_arn: arn(&policy["deadLetterTargetArn"]).ok_or("deadLetterTargetArn must be the ARN of a queue")?,
        max_receives: count.ok_or("maxReceiveCount must be an integer from 1 to 1000")?,
    })
}

fn allowed_sources(policy: &Value) -> Result<Sources, &'static str> {
    match (policy["redrivePermission"].as_str(), &policy["sourceQueueArns"]) {
        (Some(word @ ("allowAll" | "denyAll")), Value::Null) => {
            Ok(Sources { all: word == "allowAll", arns: Vec::new() })
        }
        (Some("byQueue"), Value::Array(arns)) if (1..=MAX_SOURCES).contains(&arns.len()) => {
            let arns = arns.iter().map(arn).collect::<Option<_>>().ok_or("sourceQueueArns must be ARNs of queues")?;
            Ok(Sources { all: false, arns })
        }
        _ => Err("redrivePermission must be allowAll, denyAll, or byQueue with 1 to 10 sourceQueueArns"),
    }
}

fn show_sources(sources: &Sources) -> String {
    match &sources.arns[..] {
        [] => json!({"redrivePermission": if sources.all { "allowAll" } else { "denyAll" }}).to_string(),
        arns => json!({"redrivePermission": "byQueue", "sourceQueueArns": arns}).to_string(),
    }
}

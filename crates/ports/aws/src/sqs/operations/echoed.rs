//! The queue attributes for an IAM policy and encryption, which are stored and reported back but have no effect. They
//! have their own row, because a policy is too long for the metadata row that every commit rewrites.

use std::collections::BTreeMap;

use drover_kit::adapter::Txn;

use crate::sqs::error;
use crate::sqs::queue::Queue;
use crate::sqs::request::Request;
use crate::sqs::rows::{self, Tags};
use crate::{Echo, Result};

const POLICY: &str = "Policy";
const KEY: &str = "KmsMasterKeyId";
const MANAGED: &str = "SqsManagedSseEnabled";
/// This attribute does not claim that data is protected, so it is accepted without `aws.echo_protections`.
const REUSE: &str = "KmsDataKeyReusePeriodSeconds";
pub(super) const NAMES: [&str; 4] = [POLICY, KEY, MANAGED, REUSE];
const MAX_KEY_BYTES: usize = 2048;

pub(super) struct Echoed {
    /// Only the attributes that are enabled.
    values: BTreeMap<String, String>,
    echo: Echo,
}

impl Echoed {
    pub async fn read(txn: &mut Txn, request: &Request, queue: &Queue) -> Result<Self> {
        let values: Option<Tags> = rows::read(txn, &rows::echoed_key(&queue.name)).await?;
        Ok(Self { values: values.into_iter().flatten().collect(), echo: request.environment.echo })
    }

    /// Stores those of `attributes` that are in [`NAMES`]. The caller must also save the queue, so that concurrent
    /// changes conflict.
    pub fn update(mut self, txn: &mut Txn, queue: &Queue, attributes: &[(&str, &str)]) -> Result<()> {
        let before = self.values.clone();
        attributes.iter().try_for_each(|(name, text)| self.set(name, text))?;
        if self.values != before {
            txn.put(rows::echoed_key(&queue.name), rows::encode(&Tags::from_iter(self.values)), None)?;
        }
        Ok(())
    }

    /// Fails if a repeated `CreateQueue` has other values than the queue. The reuse period is not compared, because
    /// older releases did not store it, and their queues must still match.
    pub fn check_same(mut self, attributes: &[(&str, &str)]) -> Result<()> {
        let before = self.show();
        for (name, text) in attributes.iter().filter(|(name, _)| *name != REUSE) {
            self.set(name, text)?;
            if self.show() != before {
                return Err(error::queue_exists(name));
            }
        }
        Ok(())
    }

    pub fn show(&self) -> [(&'static str, Option<String>); 4] {
        NAMES.map(|name| {
            let value = self.values.get(name).filter(|_| self.echo.has_protections || name == REUSE).cloned();
            (name, value.or_else(|| (name == MANAGED).then(|| "false".into())))
        })
    }

    fn set(&mut self, name: &str, text: &str) -> Result<()> {
        let value = match name {
            POLICY | KEY if text.is_empty() => None,
            MANAGED if !text.eq_ignore_ascii_case("true") => None,
            POLICY => self.echo.admit_policy(text).map(|()| Some(text.into()))?,
            KEY | MANAGED => {
                self.echo.admit("server-side encryption")?;
                if text.len() > MAX_KEY_BYTES {
                    return Err(error::invalid_attribute(name, format!("Must have at most {MAX_KEY_BYTES} bytes")));
                }
                // A queue has one kind of encryption.
                self.values.remove(if name == KEY { MANAGED } else { KEY });
                Some(if name == KEY { text } else { "true" }.into())
            }
            // The period has no effect, so an invalid one is ignored instead of refused.
            REUSE => text.parse().ok().map(|seconds: u32| seconds.to_string()),
            _ => return Ok(()),
        };
        match value {
            Some(value) => self.values.insert(name.into(), value),
            None => self.values.remove(name),
        };
        Ok(())
    }
}

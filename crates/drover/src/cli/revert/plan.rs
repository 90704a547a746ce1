//! A revert of served keyspaces, as requests and as a command line.

use bytes::Bytes;
use drover_client::{Client, Error, Interval, Reason, Timestamp};
use drover_types::protocols::Protocol;
use drover_wire::proto::v1::{RevertObjectsRequest, RevertedObject};

use super::{command, quoted};
use crate::cli::key_names::KeyNames;
use crate::cli::{Global, notice};

#[derive(Clone)]
pub struct Plan {
    pub protocol: &'static Protocol,
    pub keyspace: String,
    pub from_keyspace: Option<String>,
    pub all_databases: bool,
    pub names: Interval,
    pub item: Option<Bytes>,
    pub rename: Option<Bytes>,
    pub to: Timestamp,
    pub until: Timestamp,
    pub missing_only: bool,
}

impl Plan {
    /// One plan for each keyspace.
    pub async fn databases(&self, client: &Client) -> Result<Vec<Plan>, Error> {
        let exists = async |name: &str| match client.keyspace_status(name, false).await {
            Err(error) if error.reason == Reason::FailedPrecondition && !error.is_denial() => Ok(false),
            found => found.map(|found| KeyNames::of(&found).protocol == self.protocol),
        };
        let mut plans = vec![Plan { all_databases: false, ..self.clone() }];
        for number in (1..self.protocol.databases).filter(|_| self.all_databases) {
            let numbered = |name: &String| format!("{name}-{number}");
            let keyspace = numbered(&self.keyspace);
            let from_keyspace = self.from_keyspace.as_ref().map(numbered);
            let source = from_keyspace.as_ref().unwrap_or(&keyspace);
            match (exists(source).await?, exists(&keyspace).await?) {
                (true, true) => plans.push(Plan { keyspace, from_keyspace, ..plans[0].clone() }),
                (false, false) => {}
                (false, true) => {
                    notice(&format!("warning: there is no keyspace {source}, so {keyspace} stays as it is"))
                }
                (true, false) => {
                    let message = format!(
                        "there is no keyspace {keyspace} to take {source}; nothing was changed; create it by writing a \
                         key to database {number}"
                    );
                    return Err(Error::definite(Reason::FailedPrecondition, message));
                }
            }
        }
        Ok(plans)
    }

    pub fn request(&self) -> RevertObjectsRequest {
        RevertObjectsRequest {
            keyspace: self.keyspace.clone(),
            from_keyspace: self.from_keyspace.clone().unwrap_or_default(),
            start: self.names.start().clone(),
            end: self.names.end().as_key().cloned().unwrap_or_default(),
            item: self.item.clone().unwrap_or_default(),
            rename: self.rename.clone(),
            to: self.to.raw(),
            until: self.until.raw(),
            missing_only: self.missing_only,
            ..Default::default()
        }
    }

    /// The revert that copies the old state of a skipped object to another name.
    pub fn copy(&self, RevertedObject { name, item, .. }: &RevertedObject) -> Plan {
        // Kubernetes would list a copy beside the original as a second object of the same name.
        let parts: [&[u8]; 2] = match name.strip_suffix(b".fifo") {
            _ if self.protocol.has_revisions() => [b"old", name],
            Some(queue) => [queue, b"-old.fifo"],
            None => [name, b"-old"],
        };
        // The id of a message is no key.
        let item = Some(item.clone()).filter(|item| item.starts_with(b"{"));
        let names = Interval::point(name.clone());
        let rename = Some(parts.concat().into());
        Plan { names, item, rename, missing_only: false, ..self.clone() }
    }

    /// `more` has further flags, each after a space.
    pub fn command(&self, global: &Global, more: &str) -> String {
        let mut flags = format!("--to {} --until {}", self.to, self.until);
        flags.extend(self.from_keyspace.as_ref().map(|name| format!(" --from-keyspace {name}")));
        let item = self.item.as_ref().map(|item| String::from_utf8_lossy(item).replace('\'', r"\u0027"));
        flags.extend(item.map(|item| format!(" --item='{item}'")));
        flags.extend(self.rename.as_ref().map(|name| quoted("as", name)));
        flags.extend(self.all_databases.then_some(" --all-databases"));
        flags.extend(self.missing_only.then_some(" --missing-only"));
        command(&Global { keyspace: Some(self.keyspace.clone()), ..global.clone() }, &self.names, &(flags + more))
    }
}

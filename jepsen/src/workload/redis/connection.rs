//! Turns replies and lost connections into the outcomes of a history.

use std::time::Duration;

use bytes::Bytes;
use drover_client::{Error, Reason};
use drover_resp::Reply;
use drover_workloads::{parse_number, unexpected_value};
use tokio::time::timeout;

/// Longer than the nodes' own deadline and the settling that follows it, so that the history has their errors.
const TIMEOUT: Duration = Duration::from_secs(10);

pub struct Connection(drover_resp::Client);

impl Connection {
    pub async fn open(address: &str) -> Result<Self, Error> {
        let opened =
            timeout(TIMEOUT, drover_resp::Client::connect(address)).await.unwrap_or_else(|late| Err(late.into()));
        opened.map(Self).map_err(|error| Error::definite(Reason::Unavailable, error.to_string()))
    }

    pub async fn call(&mut self, command: &[impl AsRef<[u8]> + Sync]) -> Result<Reply, Error> {
        match timeout(TIMEOUT, self.0.call(command)).await.unwrap_or_else(|late| Err(late.into())) {
            Ok(Reply::Error(text)) if text.starts_with(b"WRONGTYPE") => Err(unexpected_value(&text)),
            Ok(Reply::Error(text)) => Err(Error::definite(Reason::Unavailable, text.escape_ascii().to_string())),
            Ok(reply) => Ok(reply),
            Err(error) => Err(Error::unknown(Reason::TimeoutIndefinite, error.to_string())),
        }
    }

    /// Sends a command that changes no data.
    pub async fn read(&mut self, command: &[impl AsRef<[u8]> + Sync]) -> Result<Reply, Error> {
        self.call(command).await.map_err(Error::for_read)
    }

    /// Runs commands between `MULTI` and `EXEC`. No fault explains an error of only some of them.
    pub async fn transaction(&mut self, commands: Vec<Vec<String>>) -> Result<Vec<Reply>, Error> {
        self.read(&["MULTI"]).await?;
        for command in &commands {
            self.read(command).await?;
        }
        let is_error = |reply: &Reply| matches!(reply, Reply::Error(_));
        match self.call(&["EXEC"]).await? {
            Reply::NullArray => Err(Error::definite(Reason::TxnConflict, "a watched key changed")),
            Reply::Array(replies) if replies.len() == commands.len() && !replies.iter().any(is_error) => Ok(replies),
            reply => Err(unexpected(&reply)),
        }
    }
}

pub fn unexpected(reply: &Reply) -> Error {
    unexpected_value(format!("{reply:?}").as_bytes())
}

pub fn string(reply: &Reply) -> Result<Option<Bytes>, Error> {
    match reply {
        Reply::Bulk(bytes) => Ok(Some(bytes.clone())),
        Reply::Null | Reply::NullArray => Ok(None),
        _ => Err(unexpected(reply)),
    }
}

pub fn strings(reply: &Reply) -> Result<Vec<Bytes>, Error> {
    let Reply::Array(items) = reply else { return Err(unexpected(reply)) };
    items.iter().map(|item| string(item)?.ok_or_else(|| unexpected(reply))).collect()
}

pub fn number(reply: &Reply) -> Result<Option<u64>, Error> {
    string(reply)?.as_deref().map(parse_number).transpose()
}

pub fn numbers(reply: &Reply) -> Result<Vec<u64>, Error> {
    strings(reply)?.iter().map(|text| parse_number(text)).collect()
}

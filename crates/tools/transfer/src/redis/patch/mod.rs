//! Brings one collection up to date by writing only what differs, so that a large and busy one is not copied over and over.
//!
//! A patch starts from whatever the target has, so it can be repeated after a failure. If the source changes meanwhile,
//! the key is patched again anyway. A patch does not see every difference; a comparison must follow it.

mod groups;
mod list;
mod stream;

use drover_client::Error;
use drover_resp::Reply;

use super::endpoint::Side;
use super::reader::{Reader, TOO_LARGE, is_oversized};
use super::reply::{self, Words, integer};
use super::server::{Key, Server};

/// Why a patch ended early.
pub enum Stop {
    /// The key is not what the patch expected.
    Differs,
    /// The target cannot store it.
    Refused(String),
    Failed(Error),
}

impl From<Error> for Stop {
    fn from(error: Error) -> Self {
        Self::Failed(error)
    }
}

type Result<T> = std::result::Result<T, Stop>;

pub struct Patch<'a> {
    pub source: &'a mut Server,
    pub target: &'a mut Server,
    pub key: &'a Key,
    pub value_bytes: usize,
    /// The difference between the two clocks.
    pub skew_ms: i64,
    /// Whether to stop at the first difference instead of writing.
    pub only_compares: bool,
}

impl Patch<'_> {
    /// The target's key must be absent or have the source's type. It is left without an expiry.
    pub async fn run(&mut self) -> Result<()> {
        self.write_one("PERSIST", Vec::new()).await?;
        match self.key.kind.as_str() {
            "list" => self.list().await,
            "stream" => self.stream().await,
            "hash" => self.members("HLEN", "HDEL").await,
            "set" => self.members("SCARD", "SREM").await,
            _ => self.members("ZCARD", "ZREM").await,
        }
    }

    async fn members(&mut self, count: &'static str, remove: &'static str) -> Result<()> {
        let mut reader = Reader::new(self.key).ok_or(Stop::Differs)?;
        while reader.has_elements() {
            let reply = self.read(Side::Source, reader.request()).await?;
            for piece in reader.advance(reply)? {
                self.check_sizes(&piece.writes)?;
                let found = self.read(Side::Target, piece.probe.clone()).await?;
                self.write(piece.correction(&found)?.as_slice()).await?;
            }
        }
        let surplus = self.length(Side::Target, count).await? - self.length(Side::Source, count).await?;
        self.prune(surplus, remove, async |_, _| Ok(())).await
    }

    /// Removes elements that the source lacks, until it has found `surplus` of them. `prepare` sees them first.
    async fn prune(
        &mut self,
        mut surplus: i64,
        remove: &'static str,
        prepare: impl AsyncFn(&mut Self, &Words) -> Result<()>,
    ) -> Result<()> {
        let mut reader = Reader::new(self.key).ok_or(Stop::Differs)?;
        while surplus > 0 && reader.has_elements() {
            let reply = self.read(Side::Target, reader.request()).await?;
            for piece in reader.advance(reply)? {
                let absent = piece.absent(&self.read(Side::Source, piece.probe.clone()).await?)?;
                if !absent.is_empty() {
                    surplus -= absent.len() as i64;
                    prepare(self, &absent).await?;
                    self.write_one(remove, absent).await?;
                }
            }
        }
        Ok(())
    }

    async fn length(&mut self, side: Side, verb: &'static str) -> Result<i64> {
        Ok(integer(&self.get(side, verb, Vec::new()).await?)?)
    }

    async fn get(&mut self, side: Side, verb: &'static str, args: Words) -> Result<Reply> {
        self.read(side, self.key.command(verb, args)).await
    }

    async fn read(&mut self, side: Side, command: Words) -> Result<Reply> {
        Ok(self.read_all(side, &[command]).await?.remove(0))
    }

    async fn read_all(&mut self, side: Side, commands: &[Words]) -> Result<Vec<Reply>> {
        let server = match side {
            Side::Source => &mut *self.source,
            Side::Target => &mut *self.target,
        };
        server.read(commands).await?.into_iter().collect::<Option<_>>().ok_or(Stop::Differs)
    }

    async fn write_one(&mut self, verb: &'static str, args: Words) -> Result<()> {
        self.write(&[self.key.command(verb, args)]).await
    }

    async fn write(&mut self, commands: &[Words]) -> Result<()> {
        if self.only_compares && !commands.is_empty() {
            return Err(Stop::Differs);
        }
        self.check_sizes(commands)?;
        match self.target.send(commands).await?.iter().find_map(reply::error) {
            None => Ok(()),
            Some(error) if reply::is_race(&error) => Err(Stop::Differs),
            Some(error) => Err(Stop::Refused(error)),
        }
    }

    fn check_sizes(&self, commands: &[Words]) -> Result<()> {
        let is_refused = commands.iter().any(|command| is_oversized(command, self.value_bytes));
        if is_refused { Err(Stop::Refused(TOO_LARGE.to_owned())) } else { Ok(()) }
    }
}

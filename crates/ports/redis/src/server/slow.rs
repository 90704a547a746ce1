//! `SLOWLOG`, which shows the Redis commands in this node's slow log.

use drover_front::{Operation, Privilege, trace};
use drover_wire::proto::v1::SlowCommand;

use super::{probes, require};
use crate::{Args, Client, Error, PROTOCOL, Reply, Result};

pub(super) const CHANGE: Operation = Operation::new("SLOWLOG RESET or CONFIG SET slowlog-*", &[Privilege::Operate]);
const DEFAULT_COUNT: usize = 10;

pub(crate) async fn slowlog(client: &mut Client, mut args: Args<'_>) -> Result<Reply> {
    let session = client.session()?;
    let count = match (args.word().ok_or(Error::SYNTAX)?.as_str(), args.len()) {
        ("get", 0) => DEFAULT_COUNT,
        ("get", 1) => match args.integer() {
            Ok(count @ -1..) => usize::try_from(count).unwrap_or(usize::MAX),
            _ => return Err(Error::new("count should be greater than or equal to -1")),
        },
        ("len", 0) => return Ok(session.local_slow_commands(PROTOCOL)?.len().into()),
        ("reset", 0) => {
            trace::describe("slowlog reset", &[], false);
            require(client, CHANGE).await?;
            session.slow_log().reset(PROTOCOL);
            return Ok(Reply::OK);
        }
        (name, _) => return probes::other("SLOWLOG", name, &["GET", "LEN", "RESET"]),
    };
    Ok(Reply::array(session.local_slow_commands(PROTOCOL)?.into_iter().take(count).map(entry)))
}

/// Formats an entry of `SLOWLOG GET`. It shows no argument but the first key, because the others may be values or
/// credentials.
fn entry(slow: SlowCommand) -> Reply {
    let name = slow.command.split(' ').map(|word| Reply::bulk(word.to_uppercase()));
    let words = Reply::array(name.chain((!slow.key.is_empty()).then_some(Reply::Bulk(slow.key))));
    let [id, time, duration] = [slow.id, slow.at_unix_ms / 1000, slow.duration_us].map(|n| Reply::Integer(n as i64));
    Reply::array([id, time, duration, words, Reply::bulk(slow.client_address), Reply::bulk(slow.client_name)])
}

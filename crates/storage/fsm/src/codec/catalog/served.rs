//! The commands on served keyspaces.

use drover_catalog::keyspace::ServedCommand;
use drover_types::Timestamp;
use drover_wire::proto::storage::v1 as pb;
use pb::served_command::{Attach, Command, Compacted, Create, Measured, SetHistory, SetQuota};

use super::parts::missing;

pub(super) fn encode_command(command: ServedCommand) -> pb::ServedCommand {
    let command = match command {
        ServedCommand::Create { name, protocol, clock, importing, history_ms } => {
            let (step, origin) = clock.unzip();
            let origin = origin.map_or(0, Timestamp::raw);
            Command::Create(Create { name, protocol, step, origin, importing, history_ms })
        }
        ServedCommand::Attach { name, restart, force } => {
            let (revisions_above, origin) = restart.unzip();
            Command::Attach(Attach { name, revisions_above, origin: origin.map_or(0, Timestamp::raw), force })
        }
        ServedCommand::Detach { name } => Command::Detach(name),
        ServedCommand::SetHistory { name, history_ms } => Command::SetHistory(SetHistory { name, history_ms }),
        ServedCommand::Compacted { id, before } => Command::Compacted(Compacted { id, before: before.raw() }),
        ServedCommand::SetQuota { name, bytes } => Command::SetQuota(SetQuota { name, bytes }),
        ServedCommand::Measured { id, used_bytes } => Command::Measured(Measured { id, used_bytes }),
    };
    pb::ServedCommand { command: Some(command) }
}

pub(super) fn decode_command(command: pb::ServedCommand) -> Result<ServedCommand, String> {
    Ok(match command.command.ok_or_else(missing("the served keyspace's command"))? {
        Command::Create(Create { name, protocol, step, origin, importing, history_ms }) => {
            let clock = step.map(|step| (step, Timestamp::from_raw(origin)));
            ServedCommand::Create { name, protocol, clock, importing, history_ms }
        }
        Command::Attach(Attach { name, revisions_above, origin, force }) => {
            let restart = revisions_above.map(|last| (last, Timestamp::from_raw(origin)));
            ServedCommand::Attach { name, restart, force }
        }
        Command::Detach(name) => ServedCommand::Detach { name },
        Command::SetHistory(SetHistory { name, history_ms }) => ServedCommand::SetHistory { name, history_ms },
        Command::SetQuota(SetQuota { name, bytes }) => ServedCommand::SetQuota { name, bytes },
        Command::Measured(Measured { id, used_bytes }) => ServedCommand::Measured { id, used_bytes },
        Command::Compacted(Compacted { id, before }) => {
            ServedCommand::Compacted { id, before: Timestamp::from_raw(before) }
        }
    })
}

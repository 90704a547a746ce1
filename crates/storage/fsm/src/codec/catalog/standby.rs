//! Encodes the state of a standby, and the commands that change it.

use drover_catalog::standby::{Phase, Progress, Standby, StandbyCommand, StandbyStep};
use drover_types::Timestamp;
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_fence, encode_fence};
use pb::catalog_standby::Phase as StoredPhase;
use pb::standby_command::Step;

use super::parts::{missing, time};

pub(super) fn encode(standby: &Standby) -> pb::CatalogStandby {
    let Standby { version, fence, is_untouched, since, period_ms, .. } = *standby;
    let phase = match standby.phase {
        Phase::Following => StoredPhase::Following,
        Phase::Promoting => StoredPhase::Promoting,
        Phase::Promoted => StoredPhase::Promoted,
    };
    let fence = Some(encode_fence(fence));
    let progress = Some(encode_progress(&standby.progress));
    let since_ms = since.unix_ms();
    let failure = standby.failure.clone();
    pb::CatalogStandby { phase: phase.into(), version, fence, is_untouched, progress, since_ms, period_ms, failure }
}

pub(super) fn decode(message: pb::CatalogStandby) -> Result<Standby, String> {
    let pb::CatalogStandby { phase, version, fence, is_untouched, progress, since_ms, period_ms, failure } = message;
    let phase = match StoredPhase::try_from(phase).map_err(|error| error.to_string())? {
        StoredPhase::Following => Phase::Following,
        StoredPhase::Promoting => Phase::Promoting,
        StoredPhase::Promoted => Phase::Promoted,
    };
    let fence = decode_fence(fence.ok_or_else(missing("the fence"))?);
    let progress = decode_progress(progress)?;
    Ok(Standby { phase, version, fence, is_untouched, progress, since: time(since_ms)?, period_ms, failure })
}

pub(super) fn encode_command(&StandbyCommand { epoch, version, ref step }: &StandbyCommand) -> pb::StandbyCommand {
    let plain = |step: Step| pb::StandbyCommand { epoch, version, step: step.into(), ..Default::default() };
    match step {
        StandbyStep::Claim { promotes: false } => plain(Step::Follow),
        StandbyStep::Claim { promotes: true } => plain(Step::Promote),
        StandbyStep::Enforced => plain(Step::Enforced),
        StandbyStep::Record(done) => {
            pb::StandbyCommand { progress: Some(encode_progress(done)), ..plain(Step::Record) }
        }
        StandbyStep::Resume => plain(Step::Resume),
        StandbyStep::Cancel => plain(Step::Cancel),
        StandbyStep::Finish => plain(Step::Finish),
        StandbyStep::Report(failure) => pb::StandbyCommand { failure: failure.clone(), ..plain(Step::Report) },
    }
}

pub(super) fn decode_command(message: pb::StandbyCommand) -> Result<StandbyCommand, String> {
    let step = match message.step() {
        Step::Unspecified => return Err("the step of a standby is unknown".to_owned()),
        Step::Follow => StandbyStep::Claim { promotes: false },
        Step::Promote => StandbyStep::Claim { promotes: true },
        Step::Enforced => StandbyStep::Enforced,
        Step::Record => StandbyStep::Record(decode_progress(message.progress)?),
        Step::Resume => StandbyStep::Resume,
        Step::Cancel => StandbyStep::Cancel,
        Step::Finish => StandbyStep::Finish,
        Step::Report => StandbyStep::Report(message.failure),
    };
    Ok(StandbyCommand { epoch: message.epoch, version: message.version, step })
}

fn encode_progress(progress: &Progress) -> pb::StandbyProgress {
    let Progress { source, backup, consistent_at, position, period_ms } = progress.clone();
    let (backup, backup_at) = backup.map_or((None, 0), |(id, at)| (Some(id), at.raw()));
    pb::StandbyProgress {
        source,
        backup,
        backup_at,
        consistent_at: consistent_at.map(Timestamp::raw),
        position,
        period_ms,
    }
}

fn decode_progress(message: Option<pb::StandbyProgress>) -> Result<Progress, String> {
    let pb::StandbyProgress { source, backup, backup_at, consistent_at, position, period_ms } =
        message.ok_or_else(missing("the progress"))?;
    let backup = backup.map(|id| (id, Timestamp::from_raw(backup_at)));
    // Copy the position. A slice of the log entry would keep the whole entry in memory.
    Ok(Progress {
        source,
        backup,
        consistent_at: consistent_at.map(Timestamp::from_raw),
        position: position.to_vec().into(),
        period_ms,
    })
}

#[cfg(test)]
mod tests {
    use drover_catalog::standby::Fence;
    use drover_catalog::{CatalogCommand, CatalogCommandKind, RequestId};
    use prost::Message;

    use super::super::command;
    use super::*;

    fn progress() -> Progress {
        let backup = Some(("b".into(), Timestamp::from_raw(5)));
        let consistent_at = Some(Timestamp::from_raw(6));
        Progress { source: "s".into(), backup, consistent_at, position: "p".into(), period_ms: 0 }
    }

    #[test]
    fn a_standby_keeps_its_bytes() {
        let fence = Fence { epoch: 3, is_pending: true, ..Fence::default() };
        let since = time(7).unwrap();
        let phase = Phase::Promoting;
        let progress = progress();
        let mut standby = Standby {
            phase,
            version: 2,
            fence,
            is_untouched: true,
            progress,
            since,
            period_ms: 8,
            failure: String::new(),
        };
        let golden = b"\x08\x01\x10\x02\x1a\x04\x08\x03\x10\x01\x20\x01\
                       \x2a\x0d\x0a\x01s\x12\x01b\x18\x05\x20\x06\x2a\x01p\x30\x07\x38\x08";
        assert_eq!(encode(&standby).encode_to_vec(), golden);
        assert_eq!(decode(Message::decode(&golden[..]).unwrap()), Ok(standby.clone()));
        standby.failure = "f".into();
        standby.progress.period_ms = 9;
        assert!(encode(&standby).encode_to_vec().ends_with(b"p\x30\x09\x30\x07\x38\x08\x42\x01f"));
        assert_eq!(decode(encode(&standby)), Ok(standby));
    }

    #[test]
    fn a_stop_of_writes_keeps_its_bytes() {
        let write_stop = Some(Fence { epoch: 3, is_stop: true, ..Fence::default() });
        let registry = drover_catalog::keyspace::Registry { write_stop, ..Default::default() };
        let stored = super::super::keyspace::encode_registry(&registry);
        assert!(stored.encode_to_vec().windows(7).any(|field| field == b"\x9a\x01\x04\x08\x03\x48\x01"));
        assert_eq!(super::super::keyspace::decode_registry(stored), Ok(registry.into()));
        let request_id = RequestId::default();
        let kind = CatalogCommandKind::StopWrites(true);
        let command = command::encode(&CatalogCommand::new(request_id, "a".into(), kind));
        assert!(command.encode_to_vec().windows(3).any(|field| field == b"\x98\x06\x01"));
    }

    #[test]
    fn the_commands_of_a_follower_keep_their_numbers() {
        use StandbyStep::*;
        let steps = [
            Claim { promotes: false },
            Claim { promotes: true },
            Enforced,
            Record(progress()),
            Resume,
            Cancel,
            Finish,
            Report("f".into()),
        ];
        let mut kinds = Vec::from([true, false].map(CatalogCommandKind::StopWrites));
        for (number, step) in (1..).zip(steps) {
            let command = StandbyCommand { epoch: 3, version: 2, step };
            assert_eq!(encode_command(&command).encode_to_vec()[..6], [8, 3, 16, 2, 24, number]);
            kinds.push(CatalogCommandKind::Standby(command));
        }
        let new = |kind| CatalogCommand::new(RequestId::default(), "a".into(), kind);
        let of_follower = CatalogCommand { follower: Some(3), ..new(CatalogCommandKind::Freeze) };
        assert_eq!(command::encode(&of_follower).follower_epoch, Some(3));
        for command in kinds.into_iter().map(new).chain([of_follower]) {
            assert_eq!(command::decode(command::encode(&command)), Ok(command));
        }
    }
}

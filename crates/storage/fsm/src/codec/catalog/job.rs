//! `drover.storage.v1.SplitJob`, `StartJob` and `JobEventCommand`.

use drover_catalog::job::{
    ClosedSince, CopyTime, Failure, Handover, HandoverTerms, JobAdjustment, JobEvent, JobOptions, JobPause, JobPhase,
    SplitJob,
};
use drover_catalog::{CatalogCommandKind, StartJob};
use drover_types::{CatalogVersion, GroupId, JobEpoch, JobId, PhysicalMs, RouteId, ShardId, Timestamp};
use drover_wire::proto::storage::v1 as pb;
use drover_wire::{decode_base_checksum, decode_range, encode_base_checksum, encode_range};
use pb::JobSimpleEvent as Simple;
use pb::job_event_command::Event;
use pb::split_job::Phase;

use super::parts::{missing, time};

pub(super) fn encode_start(start: &StartJob) -> pb::StartJob {
    pb::StartJob {
        expected_version: start.expected_version.0,
        route_id: start.route.0,
        range: Some(encode_range(&start.interval)),
        target_group_id: start.target.0,
        options: Some(encode_options(&start.options)),
    }
}

pub(super) fn decode_start(start: pb::StartJob) -> Result<StartJob, String> {
    Ok(StartJob {
        expected_version: CatalogVersion(start.expected_version),
        route: RouteId(start.route_id),
        interval: decode_range(start.range).map_err(|error| error.to_string())?,
        target: GroupId(start.target_group_id),
        options: decode_options(start.options)?,
    })
}

pub(super) fn encode_event(job: JobId, epoch: Option<JobEpoch>, event: &JobEvent) -> pb::JobEventCommand {
    let copied = match event {
        JobEvent::Fence { copied } => copied.as_ref().map(encode_copy_time),
        _ => None,
    };
    let event = match event {
        JobEvent::Begin => simple(Simple::Begin),
        JobEvent::Scanned(base) => Event::Scanned(encode_base_checksum(base)),
        JobEvent::Linked => simple(Simple::Linked),
        JobEvent::Carve => simple(Simple::Carve),
        JobEvent::Fence { .. } => simple(Simple::Fence),
        JobEvent::Sealed => simple(Simple::Sealed),
        JobEvent::CutOver => simple(Simple::CutOver),
        JobEvent::HandOver(terms) => Event::HandOver(encode_terms(terms)),
        JobEvent::Activated => simple(Simple::Activated),
        JobEvent::Finish => simple(Simple::Finish),
        JobEvent::Unfence => simple(Simple::Unfence),
        JobEvent::StartOver => simple(Simple::StartOver),
        JobEvent::Fail { why } => Event::Fail(why.clone()),
        JobEvent::Retry => simple(Simple::Retry),
        JobEvent::Abandon => simple(Simple::Abandon),
        JobEvent::Freed => simple(Simple::Freed),
        JobEvent::Abandoned => simple(Simple::Abandoned),
        JobEvent::Held(pause) => Event::Held(encode_pause(pause)),
        JobEvent::Pause => simple(Simple::Pause),
        JobEvent::Resume => simple(Simple::Resume),
        JobEvent::Adjust(to) => Event::Adjust(pb::JobAdjustment {
            max_pause_ms: to.max_pause_ms,
            max_bytes_per_second: to.max_bytes_per_second,
        }),
    };
    pb::JobEventCommand { job_id: job.0, epoch: epoch.map(|epoch| epoch.0), event: Some(event), copied }
}

fn simple(event: Simple) -> Event {
    Event::Simple(event.into())
}

pub(super) fn decode_event(command: pb::JobEventCommand) -> Result<CatalogCommandKind, String> {
    let event = match command.event.ok_or_else(missing("the job event"))? {
        Event::Scanned(base) => JobEvent::Scanned(decode_base_checksum(&base)),
        Event::HandOver(terms) => JobEvent::HandOver(decode_terms(terms)),
        Event::Fail(why) => JobEvent::Fail { why },
        Event::Held(pause) => JobEvent::Held(decode_pause(pause)),
        Event::Adjust(to) => JobEvent::Adjust(JobAdjustment {
            max_pause_ms: to.max_pause_ms,
            max_bytes_per_second: to.max_bytes_per_second,
        }),
        Event::Simple(raw) => match Simple::try_from(raw) {
            Ok(Simple::Begin) => JobEvent::Begin,
            Ok(Simple::Linked) => JobEvent::Linked,
            Ok(Simple::Carve) => JobEvent::Carve,
            Ok(Simple::Fence) => JobEvent::Fence { copied: command.copied.as_ref().map(decode_copy_time) },
            Ok(Simple::Sealed) => JobEvent::Sealed,
            Ok(Simple::CutOver) => JobEvent::CutOver,
            Ok(Simple::Activated) => JobEvent::Activated,
            Ok(Simple::Finish) => JobEvent::Finish,
            Ok(Simple::Unfence) => JobEvent::Unfence,
            Ok(Simple::StartOver) => JobEvent::StartOver,
            Ok(Simple::Retry) => JobEvent::Retry,
            Ok(Simple::Abandon) => JobEvent::Abandon,
            Ok(Simple::Freed) => JobEvent::Freed,
            Ok(Simple::Abandoned) => JobEvent::Abandoned,
            Ok(Simple::Pause) => JobEvent::Pause,
            Ok(Simple::Resume) => JobEvent::Resume,
            Ok(Simple::Unspecified) | Err(_) => return Err(format!("unknown job event {raw}")),
        },
    };
    Ok(CatalogCommandKind::JobEvent { job: JobId(command.job_id), epoch: command.epoch.map(JobEpoch), event })
}

pub(super) fn encode(job: &SplitJob) -> pb::SplitJob {
    pb::SplitJob {
        job_id: job.id.0,
        epoch: job.epoch.0,
        phase: encode_phase(job.phase).into(),
        paused: job.paused,
        range: Some(encode_range(&job.interval)),
        from_route_id: job.from_route.0,
        source_group_id: job.source.0,
        target_group_id: job.target.0,
        shard_id: job.shard.0,
        options: Some(encode_options(&job.options)),
        actor: job.actor.clone(),
        created_ms: job.created.unix_ms(),
        changed_ms: job.changed.unix_ms(),
        starts: job.starts,
        fences: job.fences,
        base: job.base.as_ref().map(encode_base_checksum),
        own_route_id: job.own_route.map_or(0, |route| route.0),
        range_is_free: job.range_is_free,
        handover: job.handover.as_ref().map(|handover| pb::JobHandover {
            version: handover.version.0,
            terms: Some(encode_terms(&handover.terms)),
        }),
        failure: job.failure.as_ref().map(|failure| pb::JobFailure {
            why: failure.why.clone(),
            at_ms: failure.at.unix_ms(),
            retry_phase: encode_phase(failure.retry_phase).into(),
        }),
        closed: job.closed.map(|closed| pb::JobClosed {
            writes_since_ms: closed.writes.unix_ms(),
            reads_since_ms: closed.reads.map(PhysicalMs::unix_ms),
        }),
        pauses: job.pauses.iter().map(encode_pause).collect(),
        copied: job.copied.as_ref().map(encode_copy_time),
    }
}

pub(super) fn decode(job: pb::SplitJob) -> Result<SplitJob, String> {
    let handover = |handover: pb::JobHandover| {
        let terms = handover.terms.ok_or_else(missing("the handover terms field"))?;
        Ok::<_, String>(Handover { version: CatalogVersion(handover.version), terms: decode_terms(terms) })
    };
    let failure = |failure: pb::JobFailure| {
        Ok::<_, String>(Failure {
            why: failure.why,
            at: time(failure.at_ms)?,
            retry_phase: decode_phase(failure.retry_phase)?,
        })
    };
    let closed = |closed: pb::JobClosed| {
        let writes = time(closed.writes_since_ms)?;
        let reads = closed.reads_since_ms.map(time).transpose()?;
        Ok::<_, String>(ClosedSince { writes, reads })
    };
    Ok(SplitJob {
        id: JobId(job.job_id),
        epoch: JobEpoch(job.epoch),
        phase: decode_phase(job.phase)?,
        paused: job.paused,
        interval: decode_range(job.range).map_err(|error| error.to_string())?,
        from_route: RouteId(job.from_route_id),
        source: GroupId(job.source_group_id),
        target: GroupId(job.target_group_id),
        shard: ShardId(job.shard_id),
        options: decode_options(job.options)?,
        actor: job.actor,
        created: time(job.created_ms)?,
        changed: time(job.changed_ms)?,
        starts: job.starts,
        fences: job.fences,
        base: job.base.as_ref().map(decode_base_checksum),
        own_route: (job.own_route_id > 0).then_some(RouteId(job.own_route_id)),
        range_is_free: job.range_is_free,
        handover: job.handover.map(handover).transpose()?,
        failure: job.failure.map(failure).transpose()?,
        closed: job.closed.map(closed).transpose()?,
        pauses: job.pauses.into_iter().map(decode_pause).collect(),
        copied: job.copied.as_ref().map(decode_copy_time),
    })
}

fn encode_pause(pause: &JobPause) -> pb::JobPause {
    let JobPause { fence, write_us, read_us, by_catalog } = *pause;
    pb::JobPause { fence, write_us, read_us, by_catalog }
}

fn decode_pause(pause: pb::JobPause) -> JobPause {
    let pb::JobPause { fence, write_us, read_us, by_catalog } = pause;
    JobPause { fence, write_us, read_us, by_catalog }
}

fn encode_copy_time(copied: &CopyTime) -> pb::JobCopyTime {
    pb::JobCopyTime { bytes: copied.bytes, ms: copied.ms }
}

fn decode_copy_time(copied: &pb::JobCopyTime) -> CopyTime {
    CopyTime { bytes: copied.bytes, ms: copied.ms }
}

pub(super) fn encode_options(options: &JobOptions) -> pb::JobOptions {
    pb::JobOptions { max_pause_ms: options.max_pause_ms, max_bytes_per_second: options.max_bytes_per_second }
}

pub(super) fn decode_options(options: Option<pb::JobOptions>) -> Result<JobOptions, String> {
    let pb::JobOptions { max_pause_ms, max_bytes_per_second } = options.ok_or_else(missing("the job options field"))?;
    Ok(JobOptions { max_pause_ms, max_bytes_per_second })
}

fn encode_terms(terms: &HandoverTerms) -> pb::JobHandoverTerms {
    pb::JobHandoverTerms {
        floor_ts: terms.floor_ts.raw(),
        history_start: terms.history_start.raw(),
        txn_horizon: terms.txn_horizon.raw(),
        record_horizon: terms.record_horizon.raw(),
    }
}

fn decode_terms(terms: pb::JobHandoverTerms) -> HandoverTerms {
    let at = Timestamp::from_raw;
    HandoverTerms {
        floor_ts: at(terms.floor_ts),
        history_start: at(terms.history_start),
        txn_horizon: at(terms.txn_horizon),
        record_horizon: at(terms.record_horizon),
    }
}

fn encode_phase(phase: JobPhase) -> Phase {
    match phase {
        JobPhase::Planned => Phase::Planned,
        JobPhase::Backfill => Phase::Backfill,
        JobPhase::Fence => Phase::Fence,
        JobPhase::DeltaCopy => Phase::DeltaCopy,
        JobPhase::Cutover => Phase::Cutover,
        JobPhase::Cleanup => Phase::Cleanup,
        JobPhase::Done => Phase::Done,
        JobPhase::Abandoning => Phase::Abandoning,
        JobPhase::Abandoned => Phase::Abandoned,
        JobPhase::Failed => Phase::Failed,
    }
}

fn decode_phase(raw: i32) -> Result<JobPhase, String> {
    let phase = JobPhase::ALL.into_iter().find(|phase| i32::from(encode_phase(*phase)) == raw);
    phase.ok_or_else(|| format!("unknown job phase {raw}"))
}

#[cfg(test)]
mod tests {
    use drover_types::Interval;
    use prost::Message;

    use super::*;

    const PAUSE: JobPause = JobPause { fence: 2, write_us: 300, read_us: 301, by_catalog: false };
    const GOLDEN: [u8; 8] = [0x08, 0x02, 0x10, 0xac, 0x02, 0x18, 0xad, 0x02];

    #[test]
    fn golden_bytes_of_pauses_adjustments_and_legacy_jobs() {
        let event = encode_event(JobId(5), Some(JobEpoch(6)), &JobEvent::Held(PAUSE)).encode_to_vec();
        assert_eq!(event, [&[0x08, 0x05, 0x10, 0x06, 0x3a, 0x08], &GOLDEN[..]].concat());
        let adjust = JobAdjustment { max_pause_ms: Some(300), max_bytes_per_second: Some(0) };
        let event = encode_event(JobId(5), None, &JobEvent::Adjust(adjust)).encode_to_vec();
        assert_eq!(
            event,
            [0x08, 0x05, 0x42, 0x05, 0x08, 0xac, 0x02, 0x10, 0x00],
            "an explicit zero (unlimited) differs from an unset option"
        );
        let before = pb::SplitJob {
            job_id: 5,
            phase: Phase::Planned.into(),
            range: Some(encode_range(&Interval::all())),
            options: Some(encode_options(&JobOptions::default())),
            ..pb::SplitJob::default()
        };
        let old = decode(pb::SplitJob::decode(before.encode_to_vec().as_slice()).unwrap()).unwrap();
        assert_eq!(old.pauses, Vec::new(), "an old record has no pauses");
        let new = SplitJob { pauses: vec![PAUSE], ..old };
        let bytes = encode(&new).encode_to_vec();
        assert!(bytes.ends_with(&[&[0xa2, 0x01, 0x08], &GOLDEN[..]].concat()));
        assert_eq!(decode(pb::SplitJob::decode(bytes.as_slice()).unwrap()), Ok(new));
    }

    #[test]
    fn golden_bytes_of_a_fence_with_and_without_copy_time() {
        let copied = Some(CopyTime { bytes: 300, ms: 301 });
        let time: [u8; 6] = [0x08, 0xac, 0x02, 0x10, 0xad, 0x02];
        let fence: [u8; 6] = [0x08, 0x05, 0x10, 0x06, 0x18, 0x03];
        let table = [(None, fence.to_vec()), (copied, [&fence[..], &[0x4a, 0x06], &time].concat())];
        for (copied, golden) in table {
            let event = JobEvent::Fence { copied };
            let bytes = encode_event(JobId(5), Some(JobEpoch(6)), &event).encode_to_vec();
            assert_eq!(bytes, golden, "{event:?}");
            let read = decode_event(pb::JobEventCommand::decode(bytes.as_slice()).unwrap());
            assert_eq!(read, Ok(CatalogCommandKind::JobEvent { job: JobId(5), epoch: Some(JobEpoch(6)), event }));
        }
        let job = pb::SplitJob { copied: copied.as_ref().map(encode_copy_time), ..pb::SplitJob::default() };
        assert_eq!(job.encode_to_vec(), [&[0xba, 0x01, 0x06], &time[..]].concat());
    }
}

//! The task that gathers the pipelines of one anchor into requests.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use drover_front::pause;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::time::{Instant, sleep_until};

use super::{Outcome, Outgoing};
use crate::adapter::Store;
use crate::adapter::cost::RunTime;
use crate::adapter::job::Pipeline;
use crate::adapter::wait::Attempts;

/// How many requests are sent per round trip. Fewer make commands wait, and more cost CPU time and reply records.
const REQUESTS_PER_TRIP: u32 = 4;
const MAX_IN_FLIGHT: usize = 8;
const FIRST_GAP: Duration = Duration::from_millis(1);

impl Store {
    pub(crate) fn forward(self: &Arc<Self>, anchor: Bytes, pipeline: Pipeline) {
        let mut origin = self.origin.lock();
        let sender = origin.senders.entry(anchor).or_insert_with_key(|anchor| {
            let (sender, pipelines) = unbounded_channel();
            tokio::spawn(run(Arc::clone(self), anchor.clone(), pipelines));
            sender
        });
        // The task is gone only if the runtime stops.
        let _ = sender.send(pipeline);
    }
}

async fn run(store: Arc<Store>, anchor: Bytes, mut arrivals: UnboundedReceiver<Pipeline>) {
    let mut waiting = Vec::new();
    let mut in_flight = FuturesUnordered::new();
    let mut sent = Instant::now();
    let mut gap = FIRST_GAP;
    loop {
        let now = Instant::now();
        let timeout = store.forwarding_timeout();
        let late = waiting.iter().take_while(|pipeline: &&Pipeline| pipeline.arrived + timeout <= now).count();
        waiting.drain(..late).for_each(|pipeline| store.run_here(pipeline));
        let may_send = !waiting.is_empty() && in_flight.len() < MAX_IN_FLIGHT;
        if may_send && (in_flight.is_empty() || now >= sent + gap) {
            sent = now;
            in_flight.push(send(&store, &anchor, std::mem::take(&mut waiting)));
            continue;
        }
        if in_flight.is_empty() {
            let mut origin = store.origin.lock();
            if arrivals.is_empty() {
                origin.senders.remove(&anchor);
                return;
            }
        }
        let wake =
            waiting.first().map(|first| first.arrived + timeout).into_iter().chain(may_send.then(|| sent + gap)).min();
        tokio::select! {
            _ = arrivals.recv_many(&mut waiting, usize::MAX) => {}
            Some((rest, took)) = in_flight.next() => {
                gap = took / REQUESTS_PER_TRIP;
                waiting.splice(..0, rest);
            }
            () = sleep_until(wake.unwrap_or(now)), if wake.is_some() => {}
        }
    }
}

/// Sends one request and answers its pipelines. Returns those that did not fit the request or its transaction, and the
/// round-trip time.
async fn send(store: &Arc<Store>, anchor: &Bytes, mut pipelines: Vec<Pipeline>) -> (Vec<Pipeline>, Duration) {
    pause::caught_up().await;
    let started = Instant::now();
    pipelines.extract_if(.., |pipeline| is_abandoned(pipeline)).for_each(|pipeline| store.run_here(pipeline));
    let mut commands: Vec<_> = pipelines.iter().map(outgoing).collect();
    let attempts = Attempts::after(store, commands.iter().flatten().flat_map(|command| command.writes));
    commands.extend(attempts.outgoing());
    let must_cancel = || pipelines.iter().any(is_abandoned) || attempts.is_abandoned();
    let (mut outcomes, committed) = store.exchange(anchor, &commands, &must_cancel).await;
    attempts.finish(outcomes.split_off(pipelines.len().min(outcomes.len())), &committed);
    let rest = pipelines.split_off(outcomes.len());
    let took = started.elapsed();
    for (mut pipeline, outcome) in pipelines.into_iter().zip(outcomes) {
        add_cost(&mut pipeline, &outcome, took);
        let count = if committed.is_ok() { outcome.outputs.len() } else { usize::MAX };
        for (job, output) in pipeline.jobs.iter_mut().zip(outcome.outputs) {
            job.failure = job.call.read_output(output).err();
        }
        if count == 0 { store.run_here(pipeline) } else { pipeline.answer(count, &committed) }
    }
    (rest, took)
}

/// Adds a round trip to the pipeline's cost. Any time that the executor did not report counts as forwarding.
fn add_cost(Pipeline { cost, .. }: &mut Pipeline, outcome: &Outcome, mut took: Duration) {
    // Skip the commands that the caller will resubmit: those after the first that have no output.
    for time in outcome.times.iter().filter(|time| (time.index as usize) < outcome.outputs.len().max(1)) {
        let run = Duration::from_micros(time.run_us);
        let reads = Duration::from_micros(time.reads_us);
        cost.add_job(time.index as usize, RunTime { run, reads });
        took = took.saturating_sub(run + reads);
    }
    cost.forwarded += took;
    cost.attempts += 1;
}

fn outgoing(pipeline: &Pipeline) -> Vec<Outgoing<'_>> {
    let jobs = pipeline.jobs.iter();
    jobs.map_while(|job| Some(Outgoing { command: job.call.forwardable()?, reads: &job.reads, writes: &job.writes }))
        .collect()
}

fn is_abandoned(pipeline: &Pipeline) -> bool {
    pipeline.is_withdrawn() || pipeline.jobs[0].call.forwardable().is_some_and(|command| command.is_abandoned())
}

//! The prefill and the closed loop of each client.

use bytes::Bytes;
use rand::rngs::StdRng;
use rand::{Rng, RngExt, SeedableRng};
use tokio::task::JoinSet;
use tokio::time::Instant;

use super::keys::key;
use super::{PREFILL_PARALLEL, Plan, Report, Target, Workload};
use crate::lanes::run_lanes;

fn random_value(random: &mut StdRng, bytes: usize) -> Bytes {
    let mut value = vec![0; bytes];
    random.fill_bytes(&mut value);
    value.into()
}

/// Writes every key of the plan, and calls `on_key` after each.
pub async fn prefill(target: &Target, plan: &Plan, on_key: impl Fn() + Clone + Send + 'static) -> anyhow::Result<()> {
    let writers = run_lanes(PREFILL_PARALLEL.min(plan.keys), |lane| {
        let target = target.clone();
        let on_key = on_key.clone();
        let keys = plan.keys;
        let bytes = plan.value_bytes;
        let seed = plan.seed;
        async move {
            let mut random = StdRng::seed_from_u64(seed ^ (lane << 32));
            for number in (lane..keys).step_by(PREFILL_PARALLEL as usize) {
                target.put(lane as usize, key(number), random_value(&mut random, bytes)).await?;
                on_key();
            }
            Ok(())
        }
    });
    writers.await.map(drop)
}

/// Runs the clients from now until `to`, and reports the requests that complete after `from`.
pub fn measure(work: &Workload, from: Instant, to: Instant) -> impl Future<Output = anyhow::Result<Report>> {
    // Spawning outside the future compiles the clients in this crate, whose caller may be unoptimized.
    let mut clients: JoinSet<_> =
        (0..work.plan.clients).map(|number| run_client(work.clone(), number, from, to)).collect();
    async move {
        let mut report = Report::new(to - from);
        while let Some(client) = clients.join_next().await {
            report.add(client??);
        }
        Ok(report)
    }
}

/// Runs one client and records the requests that complete between `from` and `to`.
async fn run_client(work: Workload, number: u32, from: Instant, to: Instant) -> anyhow::Result<Report> {
    let plan = work.plan;
    let mut random =
        StdRng::seed_from_u64(plan.seed.wrapping_add(u64::from(number)).wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let mut report = Report::new(to - from);
    // Generate values outside the measurement. A few are enough, as neither system compresses across values.
    let values: Vec<Bytes> = (0..4).map(|_| random_value(&mut random, plan.value_bytes)).collect();
    while Instant::now() < to {
        let kind = plan.mix.draw(&mut random);
        let value = values[random.random_range(0..values.len())].clone();
        let (started, result) = work.run(number as usize, kind, value, &mut random).await?;
        let ended = Instant::now();
        if (from..to).contains(&ended) {
            report.record(kind, ended - started, result);
        }
    }
    Ok(report)
}

use tokio::task::JoinSet;

/// Runs `work` for each lane in its own task, and returns the results in any order. The first error cancels the rest.
pub(crate) async fn run_lanes<T: Send + 'static, F>(lanes: u64, work: impl Fn(u64) -> F) -> anyhow::Result<Vec<T>>
where
    F: Future<Output = anyhow::Result<T>> + Send + 'static,
{
    let mut tasks = JoinSet::from_iter((0..lanes).map(work));
    let mut results = Vec::new();
    while let Some(lane) = tasks.join_next().await {
        results.push(lane??);
    }
    Ok(results)
}

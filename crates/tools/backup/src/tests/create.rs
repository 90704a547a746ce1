use super::*;

#[tokio::test]
async fn a_backup_resumes_from_every_step_and_its_first_runner_may_wake_afterwards() {
    for options in [full(), incremental()] {
        for step in 0.. {
            let (world, first) = World::changed().await;
            let mut stopped = world.until(step, &world.source, async |runner| runner.create(&options).await).await;
            world.source.write("a", Some("later"), None);
            if let Some(begun) = world.catalog().await.backups().find(|backup| backup.job != first) {
                // Another release may cut its parts elsewhere.
                let mut second = world.runner(&world.source).await;
                second.sizes.part_bytes = 1;
                second.resume(&begun.job.id, HOUR).await.unwrap();
            }
            let job = stopped.wake().await.unwrap().backup.job;
            world.assert_restorable(&job).await;
            assert_eq!(world.source.data().holds, [(job.id.hold(), job.at)].into(), "step {step}");
            if stopped.has_ended {
                assert!(step > 15);
                break;
            }
        }
    }
}

/// Hazard H59.
#[tokio::test]
async fn a_cluster_that_was_rebuilt_under_its_id_needs_a_full_backup() {
    let (world, _) = World::changed().await;
    let rebuilt = world.runner(&Model::starting_at(LATER_MS)).await;
    assert_fails(rebuilt.create(&incremental()).await, "has no hold for backup");
    let schedule = Schedule::new(Interval::all(), Duration::from_secs(1), HOUR);
    assert_eq!(rebuilt.due(&schedule).await.unwrap(), Due::Create(CreateOptions { hold: schedule.hold(), ..full() }));
}

#[tokio::test]
async fn a_backup_never_completes_wrongly_if_history_is_collected_or_the_cluster_rebuilt_meanwhile() {
    for is_rebuilt in [false, true] {
        // The first nine steps end with the hold.
        for step in 9.. {
            let (world, _) = World::changed().await;
            let expected = world.source.rows();
            let mut stopped =
                world.until(step, &world.source, async |runner| runner.create(&incremental()).await).await;
            world.source.data().holds.clear();
            match is_rebuilt {
                true => *world.source.data() = Default::default(),
                false => world.source.data().safe_point = Timestamp::MAX,
            }
            if let Ok(created) = stopped.wake().await {
                assert_eq!(world.restored(of(&created.backup.job)).await.unwrap(), expected);
                assert!(created.hold_error.is_some() && step > 10);
                break;
            }
            let Backup { job, state, .. } = world.catalog().await.backups().next_back().unwrap().clone();
            assert_eq!(state, State::Unfinished);
            assert_fails(world.runner(&world.source).await.resume(&job.id, HOUR).await, "its hold expired");
        }
    }
}

#[tokio::test]
async fn a_full_disk_at_any_write_is_named_and_leaves_the_backup_resumable() {
    for writes in 0.. {
        let (world, _) = World::changed().await;
        let (runner, steps) = world.process(&world.source, Access::Write).await;
        *steps.space.lock() = Some(writes);
        let result = runner.create(&full()).await;
        if result.is_ok() {
            assert_eq!(writes, 6, "two facts, three parts and the manifest");
            break;
        }
        assert_fails(result, "No space left on device");
        assert_eq!(world.catalog().await.complete().count(), 1);
        assert_eq!(world.source.data().holds.len(), 1 + writes.min(1));
        if writes > 0 {
            let id = runner.progress().status().job.unwrap();
            let schedule = Schedule::new(Interval::all(), HOUR, HOUR);
            assert_eq!(runner.due(&schedule).await.unwrap(), Due::Resume(id.clone()));
            world.source.data().now_ms += 86_400_000;
            std::assert_matches!(runner.due(&schedule).await.unwrap(), Due::Create(_));
            *steps.space.lock() = None;
            world.assert_restorable(&runner.resume(&id, HOUR).await.unwrap().backup.job).await;
        }
    }
}

#[tokio::test]
async fn an_impossible_backup_is_refused_before_it_changes_anything() {
    let (world, first) = World::changed().await;
    let (runner, steps) = world.process(&world.source, Access::Write).await;
    for (options, expected) in [
        (CreateOptions { at: Some(first.at), ..incremental() }, "already reaches"),
        (CreateOptions { at: Some(ts(LATER_MS)), ..incremental() }, "in the future"),
        (
            CreateOptions { range: range("a", "b"), ..incremental() },
            "no complete backup of this cluster, keyspace and range",
        ),
    ] {
        assert_fails(runner.create(&options).await, expected);
    }
    assert_eq!((steps.written.lock().len(), world.source.data().holds.len()), (0, 1));
}

#[tokio::test]
async fn a_schedule_starts_each_chain_where_the_last_one_ends() {
    for (full_hours, hold_hours, expected) in [(2, 3, "F0 I1 I2 F2 I3 I4 F4"), (1, 1, "F0 F1 F2 F3 F4 F5 F6")] {
        let world = World::default();
        let schedule = Schedule::new(Interval::all(), HOUR, full_hours * HOUR);
        let runner = world.runner(&world.source).await;
        let mut taken = Vec::new();
        while taken.len() < 7 {
            match runner.due(&schedule).await.unwrap() {
                Due::Wait(time) => world.source.data().now_ms += time.as_millis() as u64,
                Due::Resume(id) => panic!("{id} was not interrupted"),
                Due::Create(options) => {
                    assert_eq!(options.hold, hold_hours * HOUR);
                    let hour = runner.create(&options).await.unwrap().backup.job.at.physical().unix_ms() / 3_600_000;
                    taken.push(format!("{}{hour}", if options.incremental { 'I' } else { 'F' }));
                }
            }
        }
        assert_eq!((taken.join(" ").as_str(), world.source.data().holds.len()), (expected, 1));
    }
}

#[tokio::test]
async fn the_rate_limit_covers_all_spans_and_batches() {
    let (world, _) = World::changed().await;
    let start = tokio::time::Instant::now();
    let bytes = world.source.rows().iter().map(Row::size).sum::<usize>() as u64;
    let created = world.runner(&world.source).await.max_rate(10 * bytes).create(&full()).await.unwrap();
    assert!(start.elapsed().as_millis() >= 99);
    let start = tokio::time::Instant::now();
    let runner = world.runner(&Model::starting_at(LATER_MS)).await.max_rate(10 * bytes);
    runner.restore(&of(&created.backup.job)).await.unwrap();
    assert!(start.elapsed().as_millis() >= 99);
}

#[tokio::test]
async fn a_schedule_replaces_a_backup_whose_history_is_gone_and_prunes_it_later() {
    let (world, first) = World::changed().await;
    let schedule = Schedule::new(Interval::all(), HOUR, 2 * HOUR);
    let runner = world.runner(&world.source).await;
    let now = world.source.now().await.unwrap();
    world.source.data().safe_point = now;
    let error = runner.create(&incremental()).await.unwrap_err();
    assert_eq!(world.source.data().holds, [(first.id.hold(), first.at)].into(), "nothing is left to resume");
    let new = runner.start_over(&schedule, error, drop).await.unwrap().backup.job;
    assert_eq!(runner.prune_before(&new, HOUR).await.unwrap(), Pruned::default());
    let pruned = runner.prune_before(&new, Duration::ZERO).await.unwrap();
    assert_eq!((pruned.retired.len(), pruned.deleted), (2, vec![first.id]));
    world.assert_restorable(&new).await;
}

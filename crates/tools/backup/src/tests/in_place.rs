use super::*;

#[tokio::test]
async fn a_dry_run_changes_nothing_and_predicts_each_kind_of_restore() {
    for (existing, rows, expected) in [
        (None, 6, "a=old b=old c=old d=old e=old x=old"),
        (Some(Existing::Keep), 1, "a=old b=5 c=old d=old e=old x=old y=new"),
        (Some(Existing::Overwrite), 2, "a=old b=old c=old d=old e=old x=old y=new"),
    ] {
        let (world, first) = World::changed().await;
        let target = if existing.is_some() { world.source.clone() } else { Model::starting_at(LATER_MS) };
        let (runner, steps) = world.process(&target, Access::Write).await;
        let runner = runner.existing(existing);
        let written = steps.written.lock().len();
        let holds = target.data().holds.len();
        let preview = runner.preview_restore(&of(&first)).await.unwrap();
        assert_eq!((preview.rows, steps.commits(), steps.written.lock().len()), (rows, 0, written));
        assert_eq!(runner.restore(&of(&first)).await.unwrap().tally, preview.tally);
        assert_eq!(listed(&target), expected);
        assert_eq!(target.data().holds.len(), holds);
    }
}

#[tokio::test]
async fn a_write_at_any_step_survives_an_overwriting_restore_and_its_resume() {
    for step in 0.. {
        let (world, first) = World::changed().await;
        world.source.write("x", Some("wrong"), None);
        let work = async |runner: Runner| runner.existing(Some(Existing::Overwrite)).restore(&of(&first)).await;
        let mut stopped = world.until(step, &world.source, work).await;
        if stopped.has_ended {
            assert!(step > 20);
            break;
        }
        if world.catalog().await.open_restores().next().is_none() {
            continue;
        }
        world.source.write("b", None, None);
        world.source.write("c", Some("mine"), None);
        let second = world.runner(&world.source).await;
        let resume = RestoreOptions { resume: true, ..of(&first) };
        assert_fails(second.clone().existing(Some(Existing::Keep)).restore(&resume).await, "began without this flag");
        second.restore(&resume).await.unwrap();
        assert_eq!(listed(&world.source), "a=old c=mine d=old e=old x=old y=new", "step {step}");
        world.source.delete_all();
        let late = stopped.wake().await;
        assert_eq!(listed(&world.source), "", "step {step}: {late:?}");
    }
}

#[tokio::test]
async fn a_resume_without_the_hold_ends_the_job() {
    let (world, first) = World::changed().await;
    let (runner, steps) = world.process(&world.source, Access::Write).await;
    // Enough for the note and the start, but not for the end.
    *steps.space.lock() = Some(2);
    runner.existing(Some(Existing::Keep)).restore(&of(&first)).await.unwrap_err();
    world.source.data().holds.clear();
    let resume = RestoreOptions { resume: true, ..of(&first) };
    assert_fails(world.runner(&world.source).await.restore(&resume).await, "its hold expired");
    assert_eq!(world.catalog().await.open_restores().count(), 0);
}

use drover_types::revert_marker::{Form, RevertMarker};

use super::*;

/// The range is `a=old b=old c=old d=old` at `to`, and `a=new d=old e=new` at `until`.
fn mistake() -> (Model, Timestamp, Timestamp) {
    let cluster = Model::default();
    let [.., to] = ["a", "b", "c", "d"].map(|key| cluster.write(key, Some("old"), Some(LATER_MS)));
    // The versions of one key span two pages.
    for value in ["1", "2", "3", "new"] {
        cluster.write("a", Some(value), None);
    }
    let [.., until] =
        [("b", None), ("c", None), ("e", Some("new"))].map(|(key, value)| cluster.write(key, value, None));
    (cluster, to, until)
}

fn revert(cluster: Arc<dyn Cluster>, to: Timestamp, until: Timestamp) -> Revert {
    let range = Interval::all();
    let existing = Existing::Overwrite;
    Revert { cluster, range, to, until, existing, undo: false, refused: Vec::new() }
}

#[tokio::test]
async fn a_revert_does_what_its_preview_shows_despite_lost_responses_and_can_be_undone() {
    let (cluster, to, until) = mistake();
    let progress = Progress::default();
    for (undo, from, expected, counts) in [(false, until, to, [2, 1, 1]), (true, to, until, [1, 1, 2])] {
        let revert = revert(Arc::new(cluster.clone()), to, until).undo(undo);
        let preview = revert.preview(until, &progress).await.unwrap();
        assert_eq!([Outcome::Created, Outcome::Replaced, Outcome::Deleted].map(|one| preview.count(one)), counts);
        assert_eq!(cluster.rows(), cluster.rows_at(from));
        cluster.data().lost_responses = if undo { 0 } else { 2 };
        assert_eq!(revert.run(until, &progress).await.unwrap(), preview);
        assert_eq!(cluster.rows(), cluster.rows_at(expected));
    }
}

#[tokio::test]
async fn a_write_at_any_step_survives_the_revert_its_resume_and_its_undo() {
    for (step, is_resumed) in (0..).flat_map(|step| [(step, false), (step, true)]) {
        let (cluster, to, until) = mistake();
        let progress = Progress::default();
        let work = async |runner: Runner| revert(runner.cluster, to, until).run(until, &progress).await;
        let mut stopped = World::default().until(step, &cluster, work).await;
        cluster.write("b", None, None);
        cluster.write("e", Some("mine"), None);
        cluster.write("f", Some("mine"), None);
        let second = revert(Arc::new(cluster.clone()), to, until);
        if is_resumed {
            second.run(until, &progress).await.unwrap();
        } else {
            stopped.wake().await.unwrap();
        }
        assert_eq!(listed(&cluster), "a=old c=old d=old e=mine f=mine", "step {step}");
        second.undo(true).run(until, &progress).await.unwrap();
        if is_resumed {
            stopped.wake().await.unwrap();
        }
        assert_eq!(listed(&cluster), "a=new d=old e=mine f=mine", "step {step}");
        if stopped.has_ended {
            assert!(step > 10);
            break;
        }
    }
}

#[tokio::test]
async fn a_resume_and_an_undo_read_the_listed_markers_of_an_older_release() {
    let (cluster, to, until) = mistake();
    let progress = Progress::default();
    let job = || revert(Arc::new(cluster.clone()), to, until);
    // That release has reverted the first key.
    let key = crate::markers::Markers::new(until, Vec::new()).of(b"a", Form::Listed);
    let now = Cluster::now(&cluster).await.unwrap();
    let mut rows = Cluster::get(&cluster, &["a".into()], to).await.unwrap();
    rows.push(Row { key, commit_ts: now, value: None, expire_at: None });
    Cluster::replace(&cluster, now, &rows).await.unwrap();

    job().run(until, &progress).await.unwrap();
    let versions: Vec<_> = cluster.data().versions(b"").collect();
    let forms: Vec<_> = versions.iter().filter_map(|row| Some(RevertMarker::parse(&row.key)?.form)).collect();
    assert_eq!(forms, [Form::Listed, Form::Hidden, Form::Hidden, Form::Hidden]);
    job().undo(true).run(until, &progress).await.unwrap();
    assert_eq!(cluster.rows(), cluster.rows_at(until));
}

#[tokio::test]
async fn an_undo_takes_back_a_write_that_release_0_5_marked_again_as_skipped() {
    let (cluster, to, until) = mistake();
    let progress = Progress::default();
    let job = || revert(Arc::new(cluster.clone()), to, until);
    job().run(until, &progress).await.unwrap();
    let key = crate::markers::Markers::new(until, Vec::new()).of(b"a", Form::Listed);
    let now = Cluster::now(&cluster).await.unwrap();
    Cluster::replace(&cluster, now, &[Row { key, commit_ts: now, value: None, expire_at: None }]).await.unwrap();
    job().undo(true).run(until, &progress).await.unwrap();
    assert_eq!(cluster.rows(), cluster.rows_at(until));
}

/// Hazard H76.
#[tokio::test]
async fn an_undo_keeps_a_clients_write_that_equals_the_planned_one() {
    let (cluster, to, until) = mistake();
    let progress = Progress::default();
    cluster.write("b", Some("old"), Some(LATER_MS));
    cluster.write("e", None, None);
    for undo in [false, true] {
        let tally = revert(Arc::new(cluster.clone()), to, until).undo(undo).run(until, &progress).await.unwrap();
        assert_eq!(tally.written(), 2);
    }
    assert_eq!(listed(&cluster), "a=new b=old d=old");
}

#[tokio::test]
async fn an_undo_finds_the_writes_of_runs_with_other_ranges() {
    let (cluster, to, until) = mistake();
    let progress = Progress::default();
    for (range, undo, expected) in [
        (range("a", "c"), false, "a=old b=old d=old e=new"),
        (range("c", "z"), false, "a=old b=old c=old d=old"),
        (Interval::point("b"), true, "a=old c=old d=old"),
        (Interval::all(), true, "a=new d=old e=new"),
    ] {
        Revert { range, undo, ..revert(Arc::new(cluster.clone()), to, until) }.run(until, &progress).await.unwrap();
        assert_eq!(listed(&cluster), expected);
    }
}

#[tokio::test]
async fn an_undo_refuses_a_range_in_which_the_revert_has_neither_written_nor_skipped_a_key() {
    let (cluster, to, until) = mistake();
    let progress = Progress::default();
    let revert = |undo| Revert { range: Interval::point("e"), undo, ..revert(Arc::new(cluster.clone()), to, until) };
    // A client makes the planned write.
    cluster.write("e", None, None);
    assert_fails(revert(true).run(until, &progress).await, "none has a record");
    for undo in [false, true] {
        assert_eq!(revert(undo).run(until, &progress).await.unwrap().written(), 0);
    }
}

#[tokio::test]
async fn keys_that_differ_only_after_a_long_start_have_their_own_markers() {
    let cluster = Model::default();
    let progress = Progress::default();
    let [to, _, until] =
        ["a", "b", "c"].map(|end| cluster.write(&format!("{}{end}", "k".repeat(600)), Some("v"), None));
    for (undo, expected) in [(false, to), (true, until)] {
        revert(Arc::new(cluster.clone()), to, until).undo(undo).run(until, &progress).await.unwrap();
        assert_eq!(cluster.rows(), cluster.rows_at(expected));
    }
}

#[tokio::test]
async fn an_undo_takes_back_a_value_that_expired_before_the_revert_wrote_it() {
    let cluster = Model::default();
    let [to, until] = [("trial", Some(100)), ("paid", None)].map(|(value, ms)| cluster.write("k", Some(value), ms));
    cluster.data().now_ms += 200;
    for (undo, expected) in [(false, ""), (true, "k=paid")] {
        revert(Arc::new(cluster.clone()), to, until).undo(undo).run(until, &Progress::default()).await.unwrap();
        assert_eq!(listed(&cluster), expected);
    }
}

#[tokio::test]
async fn a_revert_leaves_locks_alone_and_revives_nothing_that_has_expired() {
    let cluster = Model::default();
    cluster.write("released", Some("drover-lock/1 a"), None);
    let to = cluster.write("expired", Some("old"), Some(5));
    cluster.delete_all();
    let until = cluster.write("held", Some("drover-lock/1 b"), None);
    let tally = revert(Arc::new(cluster.clone()), to, until).run(until, &Progress::default()).await.unwrap();
    assert_eq!((tally.written(), tally.count(Outcome::Lock)), (0, 2));
    assert_eq!(listed(&cluster), "held=drover-lock/1 b");
}

#[test]
fn only_an_audit_log_that_reaches_the_target_shows_that_a_keyspace_existed() {
    let check = |seq, at_unix_ms, action: &str| {
        let action = action.to_owned();
        let subject = "keyspace app".to_owned();
        let event = drover_client::AuditEvent { seq, at_unix_ms, action, subject, ..Default::default() };
        plan::revert::check_existed("app", b"app/", ts(100), Some(&[event]))
    };
    check(7, 99, "create-keyspace").unwrap();
    check(1, 101, "adopt-keyspace").unwrap();
    assert_fails(check(7, 101, "adopt-keyspace"), "does not reach back");
    assert_fails(check(1, 100, "create-keyspace"), "was created after");
    assert_fails(plan::revert::check_existed("app", b"", ts(100), None), "needs the monitor role");
}

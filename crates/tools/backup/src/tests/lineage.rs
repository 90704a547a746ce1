use drover_client::ClusterId;

use super::*;
use crate::format::lineage::RecordedLineage;
use crate::plan::lineage::{choose, follow};

fn site(history: ClusterHistory) -> Model {
    let site = Model::starting_at(LATER_MS / 2);
    site.data().history = Some(history);
    site
}

#[tokio::test]
async fn a_site_that_is_founded_again_neither_continues_nor_prunes_nor_hides_its_predecessor() {
    for predecessor in [None, Some(founded(1))] {
        let world = World::default();
        world.source.data().history = predecessor;
        world.source.write("a", Some("kept"), None);
        let old = [world.backup(full()).await, world.backup(incremental()).await];

        let successor = site(founded(2));
        let schedule = Schedule::new(Interval::all(), HOUR, 2 * HOUR);
        successor.data().holds = world.source.data().holds.clone();
        let runner = world.runner(&successor).await;
        assert_fails(runner.create(&incremental()).await, "no complete backup of this cluster");
        assert_fails(runner.resume(&old[1].id, HOUR).await, "or of an earlier one");
        assert_eq!(runner.due(&schedule).await.unwrap(), Due::Create(schedule.full()));
        let empty = runner.create(&full()).await.unwrap().backup.job;
        assert_eq!(runner.prune_before(&empty, Duration::ZERO).await.unwrap(), Pruned::default());
        assert_eq!(world.prune(Retention::Last(1)).await.retired, [old[0].id.clone()]);

        for (job, rows) in [(&old[1], 1), (&empty, 0)] {
            let choice = format!("--source {} for {rows} rows", job.source());
            assert_fails(world.restored(RestoreOptions::default()).await, &choice);
            let options = RestoreOptions { source: Some(job.source()), ..RestoreOptions::default() };
            assert_eq!(world.restored(options).await.unwrap().len(), rows);
        }
    }
}

#[tokio::test]
async fn a_plain_restore_lists_a_drill_and_its_source_instead_of_choosing_the_drill() {
    let world = World::default();
    world.source.data().history = Some(upgraded(1));
    world.source.write("a", Some("real"), None);
    let production = world.backup(full()).await;
    let drill = site(history('d'));
    drill.write("a", Some("edited"), None);
    let edited = world.runner(&drill).await.create(&full()).await.unwrap().backup.job;

    for job in [&production, &edited] {
        assert_fails(world.restored(RestoreOptions::default()).await, &format!("--source {} for 1 rows", job.source()));
    }
    let options = RestoreOptions { source: Some(production.source()), ..RestoreOptions::default() };
    assert_eq!(world.restored(options).await.unwrap(), world.source.rows());
}

#[tokio::test]
async fn an_abandoned_history_is_deleted_whole_unless_it_is_the_only_one() {
    let abandon = |source: String| Retention::Abandon(source.parse().unwrap());
    let (world, first) = World::changed().await;
    world.source.data().history = Some(upgraded(1));
    let second = world.backup(incremental()).await;
    assert_fails(world.repository().await.prune(&abandon(second.source()), None).await, "no other source");

    let successor = site(founded(2));
    successor.write("new", Some("1"), None);
    world.runner(&successor).await.create(&full()).await.unwrap();
    assert_fails(world.restored(RestoreOptions::default()).await, "choose one with");
    assert_fails(world.repository().await.prune(&abandon(first.source()), None).await, "no backup or restore");

    // A damaged lineage can go too.
    let repository = world.repository().await;
    repository.delete(&second.id, repository.files(&second.id).await.unwrap().into_keys().collect()).await.unwrap();
    assert_eq!(world.prune(abandon(second.source())).await.retired, [first.id, second.id]);
    assert_eq!(repository.stored().await.unwrap().len(), 1);
    assert_eq!(world.restored(RestoreOptions::default()).await.unwrap().len(), 1);
}

#[tokio::test]
async fn a_chain_and_its_retention_continue_across_an_upgrade() {
    let (world, first) = World::changed().await;
    world.source.data().history = Some(upgraded(1));
    let second = world.backup(incremental()).await;
    assert_eq!((second.parent.as_ref(), second.history().unwrap()), (Some(&first.id), upgraded(1)));
    assert_eq!(world.restored(RestoreOptions::default()).await.unwrap(), world.source.rows());
    let third = world.backup(full()).await;
    let pruned = world.runner(&world.source).await.prune_before(&third, Duration::ZERO).await.unwrap();
    assert_eq!((pruned.deleted.len(), world.source.data().holds.len()), (2, 1));
    assert_eq!(third.history, second.history, "`since` outlasts the first backup");
}

/// `a` and `u` are one cluster before and after its upgrade. `f` was founded again with its id, and `s` is `f` after a
/// restore of `u`. `x` is unrelated. `p` and `q` are promoted standbys of `u`, `d` is a drill, and `g` a standby of `p`.
/// `e` and `r` are like `s` and `p`, but took over only the first backup in the repository.
/// `v` is a recovery of `u`.
fn history(name: char) -> ClusterHistory {
    let until = if matches!(name, 'e' | 'r') { ts(0) } else { Timestamp::MAX };
    let own = |parent: Option<(char, Descent)>| ClusterHistory {
        cluster: ClusterId([name as u8; 16]),
        id: Some(HistoryId([name as u8 + 100; 16])),
        ancestors: parent.map_or_else(Vec::new, |(parent, how)| history(parent).bequeath(how, until)),
    };
    match name {
        'a' => ClusterHistory::unknown(CLUSTER),
        'u' => upgraded(1),
        'f' => founded(2),
        's' => ClusterHistory { ancestors: history('d').ancestors, ..founded(2) },
        'e' => ClusterHistory { ancestors: history('u').bequeath(Descent::Restore, until), ..founded(2) },
        'p' | 'q' | 'r' => own(Some(('u', Descent::Promotion))),
        'd' => own(Some(('u', Descent::Restore))),
        'v' => own(Some(('u', Descent::Recovery))),
        'g' => own(Some(('p', Descent::Promotion))),
        _ => own(None),
    }
}

/// A full backup for each letter, in this order. Its id starts with the letter.
fn backups(names: &str) -> (Catalog, Vec<BackupJob>) {
    let job = |(index, name): (usize, char)| {
        let of = history(name);
        let since = ts(names.find(name).unwrap() as u64);
        let job = BackupJob::new(format!("{name}{index}").parse().unwrap(), of.cluster.to_string(), ts(index as u64));
        BackupJob { history: of.id.is_some().then_some(RecordedLineage { of, since }), ..job }
    };
    let jobs: Vec<_> = names.char_indices().map(job).collect();
    (Catalog::of_complete(&jobs), jobs)
}

#[test]
fn only_a_history_that_has_replaced_all_others_needs_no_flag() {
    #[rustfmt::skip]
    let cases = [
        ("au", Some("u1")), ("aup", Some("p2")), ("ap", Some("p1")), ("upg", Some("g2")), ("ug", Some("g1")),
        ("auv", Some("v2")),
        // A restore may be a drill, also under its source's cluster id.
        ("ud", None), ("ufs", None), ("ue", None),
        // Unrelated, also under one id.
        ("uf", None), ("af", None), ("ua", None), ("ux", None), ("xu", None), ("fv", None),
        // Siblings, and a source that goes on beside a drill or after a promotion.
        ("upq", None), ("udu", None), ("udud", None), ("upup", None),
        // A descendant that lacks the writes of the last backup.
        ("ur", Some("r1")), ("uue", None), ("uur", None),
    ];
    for (names, expected) in cases {
        let (catalog, _) = backups(names);
        let of_standby = follow(&catalog, None, None, None).map(|(backup, _)| backup);
        for chosen in [choose(&catalog, None), of_standby] {
            assert_eq!(chosen.ok().map(|backup| backup.job.id.to_string()).as_deref(), expected, "{names}");
        }
    }
}

#[test]
fn a_standby_follows_its_history_and_its_successor_and_stops_for_any_other() {
    // The standby has the backup with this index.
    let followed = |names: &str, applied: usize, source: Option<&str>| {
        let (catalog, jobs) = backups(names);
        match follow(&catalog, source, Some(&jobs[applied]), None) {
            Ok((backup, warning)) => format!("{}{}", backup.job.id, if warning.is_some() { "!" } else { "" }),
            Err(error) => error.to_string().split(',').next().unwrap().to_owned(),
        }
    };
    let stopped = "the standby has stopped following";
    #[rustfmt::skip]
    let cases = [
        ("au", 0, "u1"), ("up", 0, "p1"), ("ufs", 2, "s2"), ("ud", 1, "d1"), ("xu", 1, "u1"), ("up", 1, "p1"),
        ("uf", 0, stopped), ("af", 0, stopped), ("ux", 0, stopped), ("ud", 0, stopped), ("upq", 0, stopped),
        ("ufs", 0, stopped), ("ue", 0, stopped), ("uue", 1, stopped), ("uur", 1, stopped),
        ("fv", 0, stopped),
        // Both clusters still take backups, so the standby stays with its lineage and warns.
        ("udu", 0, "u2!"), ("udud", 0, "u2!"), ("upu", 1, "p1!"),
    ];
    for (names, applied, expected) in cases {
        assert_eq!(followed(names, applied, None), expected, "{names}");
    }
    let cluster = CLUSTER.to_string();
    let old = HistoryId([1; 16]).to_string();
    let new = HistoryId([2; 16]).to_string();
    assert_eq!([cluster, old, new].map(|source| followed("uf", 0, Some(&source))), [stopped, "u0", "f1"]);

    // The repository was lost with the site.
    let (catalog, _) = backups("f");
    let (_, before) = backups("u");
    for source in [None, Some(&*before[0].cluster)] {
        assert_fails(follow(&catalog, source, Some(&before[0]), None), stopped);
    }
}

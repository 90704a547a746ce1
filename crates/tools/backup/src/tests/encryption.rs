use age::secrecy::ExposeSecret;
use futures::TryStreamExt;
use object_store::{ObjectStore, ObjectStoreExt};

use super::*;
use crate::format::part;

#[expect(deprecated, reason = "backups are encrypted to X25519 keys")]
pub fn key_pair() -> (Recipients, Identities) {
    let key = age::x25519::Identity::generate();
    let mut pair = <(Recipients, Identities)>::default();
    pair.0.add(&key.to_public().to_string()).unwrap();
    pair.1.add(&format!("# a comment\r\n\r\n{}\r\n", key.to_string().expose_secret())).unwrap();
    pair
}

/// Its first span has three parts.
fn world() -> World {
    let world = World::default();
    for key in ["a", "b", "c", "d", "e", "x"] {
        world.source.write(&format!("{key}-secret"), Some("the-secret"), None);
    }
    world.source.data().settings.access = "\n\x0buser-secret".into();
    world.source.data().route_starts = Some(vec!["".into(), "m-secret".into()]);
    world.source.data().history = Some(founded(1));
    world
}

pub async fn reader(world: &World, target: &Model, identities: &Identities) -> Runner {
    let mut runner = world.runner(target).await;
    runner.repository = runner.repository.decrypt_with(identities.clone());
    runner
}

async fn assert_restores(world: &World, identities: &Identities) {
    let target = Model::starting_at(LATER_MS);
    let options = RestoreOptions { settings: true, ..RestoreOptions::default() };
    reader(world, &target, identities).await.restore(&options).await.unwrap();
    assert_eq!(target.rows(), world.source.rows());
    assert_eq!(target.data().settings, world.source.data().settings);
}

/// The catalog's files may be compressed, so its facts count as one more.
async fn files_with_secrets(world: &World) -> usize {
    let repository = world.repository().await;
    let mut files = vec![serde_json::to_vec(&repository.facts().await.unwrap()).unwrap()];
    for file in world.store.list(None).try_collect::<Vec<_>>().await.unwrap() {
        files.push(repository.get(&file.location, None).await.unwrap().to_vec());
    }
    files.iter().filter(|file| String::from_utf8_lossy(file).contains("-secret")).count()
}

#[tokio::test]
async fn no_file_shows_a_range_a_prefix_or_the_target_of_a_restore() {
    let world = world();
    let (mut recipients, identities) = key_pair();
    let (second, other) = key_pair();
    recipients.add(&second.names()[0]).unwrap();
    let app = Keyspace { name: "app".into(), prefix: "p-secret/".into(), ..Keyspace::default() };
    for keyspace in [app, Keyspace { name: "own".into(), ..Keyspace::default() }] {
        world.source.set_up_keyspace(&keyspace).await.unwrap();
        world.source.named(&keyspace.name).write("z-secret", Some("the-secret"), None);
    }
    let runner = world.runner(&world.source).await.encrypt_to(recipients);
    let ranges = [Interval::prefix("a-secret"), range("b-secret", "y-secret"), Interval::all()];
    for range in &ranges {
        let schedule = Schedule::new(range.clone(), HOUR, 2 * HOUR);
        for incremental in [false, false, true] {
            runner.create(&CreateOptions { incremental, ..schedule.full() }).await.unwrap();
        }
        std::assert_matches!(runner.due(&schedule).await.unwrap(), Due::Wait(_));
    }
    assert_eq!(world.prune(Retention::Last(1)).await.deleted.len(), ranges.len(), "one of each series");

    let target = Model::starting_at(LATER_MS);
    reader(&world, &target, &identities).await.restore(&RestoreOptions::default()).await.unwrap();
    assert_eq!((target.rows(), target.named("own").rows()), (world.source.rows(), world.source.named("own").rows()));
    assert_eq!(target.data().keyspaces.get("app").unwrap().prefix, "p-secret/");

    let range = Some(ranges[0].clone());
    let to_prefix = Some(Interval::prefix("t-secret"));
    let options = RestoreOptions { range, to_prefix, ..RestoreOptions::default() };
    let work = async |mut runner: Runner| {
        runner.repository = runner.repository.decrypt_with(identities.clone());
        runner.restore(&options).await
    };
    for step in 0.. {
        assert!(!world.until(step, &target, work).await.has_ended);
        if world.catalog().await.open_restores().next().is_some() {
            break;
        }
    }
    let resume = RestoreOptions { resume: true, ..RestoreOptions::default() };
    assert_fails(reader(&world, &target, &other).await.restore(&resume).await, "the identity that it began with");
    let restored = reader(&world, &target, &identities).await.restore(&resume).await.unwrap();
    assert_eq!((restored.rows, Some(restored.job.target)), (1, options.to_prefix));
    assert_eq!(files_with_secrets(&world).await, 0);
}

#[tokio::test]
async fn a_range_is_plain_below_version_0_8_and_its_chain_continues_across_the_upgrade() {
    let world = world();
    let (recipients, identities) = key_pair();
    let runner = world.runner(&world.source).await.encrypt_to(recipients);
    let options = |incremental| CreateOptions { range: range("a-secret", "z"), incremental, ..full() };
    world.source.data().history = None;
    let first = runner.create(&options(false)).await.unwrap().backup.job;
    assert!(first.bounds.is_none() && files_with_secrets(&world).await > 0);

    world.source.data().history = Some(upgraded(1));
    world.source.write("b-secret", None, None);
    runner.create(&options(true)).await.unwrap();
    assert_eq!(world.repository().await.verify(None, &Progress::default()).await.unwrap().chain.len(), 2);
    let target = Model::starting_at(LATER_MS);
    reader(&world, &target, &identities).await.restore(&RestoreOptions::default()).await.unwrap();
    assert_eq!(target.rows(), world.source.rows());
    let last = runner.create(&options(false)).await.unwrap().backup.job;
    let without_key = world.process(&world.source, Access::Read).await.0.repository;
    assert_eq!(without_key.prune(&Retention::Last(1), None).await.unwrap().deleted.len(), 2);
    assert_eq!(runner.prune_before(&last, Duration::ZERO).await.unwrap().deleted.len(), 2);
}

#[tokio::test]
async fn no_file_shows_a_key_a_value_or_a_user_and_only_a_restore_needs_an_identity() {
    let world = world();
    let (mut recipients, one) = key_pair();
    let (second, other) = key_pair();
    recipients.add(&second.names()[0]).unwrap();
    let runner = world.runner(&world.source).await.encrypt_to(recipients);
    for (key, options) in [("a-secret", full()), ("b-secret", full()), ("x-secret", incremental())] {
        world.source.write(key, None, None);
        runner.create(&options).await.unwrap();
    }
    assert_eq!(world.prune(Retention::Last(1)).await.deleted.len(), 1);
    assert_eq!(files_with_secrets(&world).await, 0);
    for (identities, cause) in [(Identities::default(), "no identity was given"), (key_pair().1, "given is for age1")] {
        let runner = reader(&world, &Model::starting_at(LATER_MS), &identities).await;
        assert_fails(runner.restore(&RestoreOptions::default()).await, cause);
    }
    assert_restores(&world, &one).await;
    assert_restores(&world, &other).await;
}

#[tokio::test]
async fn verify_finds_a_flipped_bit_with_and_without_an_identity() {
    let world = world();
    let (recipients, identities) = key_pair();
    let runner = world.runner(&world.source).await.encrypt_to(recipients);
    let path = part::path(&runner.create(&full()).await.unwrap().backup.job.id, 0, 1);
    let mut file = runner.repository.get(&path, None).await.unwrap().to_vec();
    *file.last_mut().unwrap() ^= 1;
    world.store.put(&path, file.into()).await.unwrap();
    let verify = async |keys| runner.repository.clone().decrypt_with(keys).verify(None, &Progress::default()).await;
    for (identities, checksums_only) in [(identities, false), (Identities::default(), true)] {
        let verified = verify(identities).await.unwrap();
        assert_eq!((verified.damage.len(), verified.checksums_only), (1, checksums_only));
    }
    assert_fails(verify(key_pair().1).await, "is encrypted to");
}

#[tokio::test]
async fn only_an_identity_clears_damage_that_only_an_identity_reveals() {
    let world = world();
    let (recipients, identities) = key_pair();
    let runner = world.runner(&world.source).await.encrypt_to(recipients);
    let path = part::path(&runner.create(&full()).await.unwrap().backup.job.id, 0, 0);
    let failed = runner.repository.clone().decrypt_with(key_pair().1).part(&path).await;
    let Err(Error::Damaged(damage)) = failed else { panic!("{failed:?}") };
    runner.repository.update_damage(&[damage], &[]).await.unwrap();
    for (identities, left) in [(Identities::default(), 1), (identities, 0)] {
        let repository = runner.repository.clone().decrypt_with(identities);
        repository.record_verified(&repository.verify(None, &Progress::default()).await.unwrap()).await.unwrap();
        assert_eq!(repository.catalog().await.unwrap().damage.len(), left);
    }
}

#[tokio::test]
async fn an_encrypted_backup_resumes_from_every_step_with_only_its_recipients() {
    let (recipients, identities) = key_pair();
    for step in 0.. {
        let world = world();
        let work = async |runner: Runner| runner.encrypt_to(recipients.clone()).create(&full()).await;
        let mut stopped = world.until(step, &world.source, work).await;
        let Some(backup) = world.catalog().await.backups().next().cloned() else { continue };
        if backup.state == State::Complete {
            assert!(step > 15);
            break;
        }
        let second = world.runner(&world.source).await;
        assert_fails(second.resume(&backup.job.id, HOUR).await, "the same --recipient");
        let resumed = second.encrypt_to(recipients.clone()).resume(&backup.job.id, HOUR).await.unwrap().backup;
        assert_eq!(resumed.summary.unwrap().rows, 6, "step {step}");
        assert_eq!(stopped.wake().await.unwrap().backup, resumed);
        assert_restores(&world, &identities).await;
    }
}

#[tokio::test]
async fn new_recipients_start_a_new_chain_and_plaintext_does_not_return() {
    let (world, _) = World::changed().await;
    let schedule = Schedule::new(Interval::all(), HOUR, 2 * HOUR);
    for _ in 0..2 {
        let runner = world.runner(&world.source).await.encrypt_to(key_pair().0);
        assert_fails(runner.create(&incremental()).await, "take a full backup to change the recipients");
        assert_eq!(runner.due(&schedule).await.unwrap(), Due::Create(schedule.full()));
        runner.create(&full()).await.unwrap();
        std::assert_matches!(runner.due(&schedule).await.unwrap(), Due::Wait(_));
    }
    let plain = world.runner(&world.source).await;
    assert_fails(plain.create(&full()).await, "pass --recipient");
    assert_fails(plain.due(&schedule).await, "pass --recipient");
    super::repair::lose_catalog(&world).await;
    assert_fails(world.runner(&world.source).await.create(&full()).await, "pass --recipient");
}

#[test]
fn a_key_of_the_wrong_kind_is_named_but_not_repeated() {
    let error = Recipients::default().add(include_str!("../format/golden/identity")).unwrap_err().to_string();
    assert!(error.contains("line 3 is a secret key") && !error.contains("KEY-1"), "{error}");
    assert_fails(Identities::default().add(&key_pair().0.names()[0]), "is a public key");
    assert_fails(Recipients::default().add("ssh-ed25519 AAAA"), "is not an X25519 recipient");
    assert_fails(Recipients::default().add("# nothing\n"), "has no key");
}

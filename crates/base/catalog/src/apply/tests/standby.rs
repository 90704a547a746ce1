use super::keyspaces::plain;
use super::*;
use crate::keyspace::{KeyspaceCommand, ServedCommand};
use crate::standby::StandbyStep::{self, Cancel, Claim, Enforced, Finish, Record, Report, Resume};
use crate::standby::{Fence, Progress, StandbyCommand};

const FOLLOW: StandbyStep = Claim { promotes: false };
const PROMOTE: StandbyStep = Claim { promotes: true };

impl World {
    pub(super) fn operate(&mut self, kind: Kind) -> bool {
        self.run(kind).is_ok()
    }

    pub(super) fn step(&mut self, epoch: u64, version: u64, step: StandbyStep) -> bool {
        self.operate(Kind::Standby(StandbyCommand { epoch, version, step }))
    }

    pub(super) fn claim(&mut self, epoch: u64, version: u64, step: StandbyStep) -> bool {
        self.step(epoch, version, step) && self.step(epoch, version + 1, Enforced)
    }

    fn fence(&self) -> Option<Fence> {
        self.catalog.routes().unwrap().keyspaces().standby()
    }
}

fn record(consistent_at: Option<Timestamp>) -> StandbyStep {
    Record(Progress { source: "source".into(), consistent_at, ..Progress::default() })
}

#[test]
fn each_step_needs_the_current_version_and_a_promotion_is_final() {
    let mut world = World::stable();
    assert!(!world.step(7, 0, PROMOTE) && world.step(7, 0, FOLLOW));
    assert_eq!(world.fence(), Some(Fence { epoch: 7, is_pending: true, ..Fence::default() }));
    assert!(!world.step(7, 1, record(None)), "earlier writers may still commit");
    assert!(world.step(7, 1, Enforced) && world.step(7, 1, Cancel) && world.fence().is_none());

    assert!(world.claim(7, 0, FOLLOW) && world.step(7, 1, record(None)) && world.step(7, 1, record(None)));
    assert!(!world.step(7, 2, Cancel) && !world.step(7, 2, Finish) && !world.step(8, 2, record(None)));
    assert!(world.claim(8, 2, FOLLOW) && !world.step(7, 0, FOLLOW) && !world.step(7, 3, record(None)));
    assert!(world.claim(9, 3, PROMOTE) && !world.step(10, 4, FOLLOW));
    assert!(world.step(9, 4, Resume) && world.claim(10, 5, FOLLOW) && world.claim(11, 6, PROMOTE));
    assert!(world.step(11, 7, Finish) && world.step(11, 7, Finish) && world.fence().is_none());
    assert!(!world.step(12, 8, FOLLOW) && !world.step(12, 0, FOLLOW) && !world.step(11, 8, Resume));
}

#[test]
fn a_standby_waits_for_its_cluster_version() {
    assert!(!World::new().step(7, 0, FOLLOW));
    assert!(!World::new().operate(Kind::StopWrites(true)));
}

#[test]
fn a_stop_of_writes_refuses_what_a_backup_carries_and_ignores_the_report_of_an_earlier_stop() {
    use crate::access::{AccessCommand, TokenId};
    let mut world = World::stable();
    assert!(world.claim(7, 0, FOLLOW) && !world.operate(Kind::StopWrites(true)));
    assert!(world.claim(8, 1, PROMOTE) && world.step(8, 2, Finish) && world.operate(Kind::StopWrites(true)));
    let first = world.fence().unwrap();
    assert!(first.is_stop && first.is_pending && world.operate(Kind::StopWrites(true)));
    assert_eq!(world.fence(), Some(first));

    let create = || Kind::Keyspace(KeyspaceCommand::Create { name: "a".into(), prefix: None, adopt: None });
    for kind in [create(), Kind::Access(AccessCommand::RevokeToken(TokenId(1))), Kind::LeaderZones(Vec::new())] {
        let refusal = world.run(kind).unwrap_err();
        assert!(refusal.to_string().contains("resume-writes"), "{refusal}");
    }
    assert!(world.operate(Kind::Hold(set_hold("backup", Timestamp::ZERO, true, 60_000))));

    assert!(world.operate(Kind::StopWrites(false)) && world.fence().is_none());
    assert!(world.operate(create()) && world.operate(Kind::StopWrites(true)));
    let second = world.fence().unwrap();
    assert!(!world.step(first.epoch, 0, Enforced) && world.step(second.epoch, 0, Enforced));
    assert_eq!(world.fence(), Some(Fence { is_pending: false, ..second }));
}

#[test]
fn a_report_needs_no_claim_and_a_stated_period_outranks_the_gap_between_backups() {
    let mut world = World::stable();
    let at = |hour: u64, period_ms| {
        let backup = Some(("b".into(), Timestamp::new(PhysicalMs::new(hour * 3_600_000).unwrap(), 0)));
        Record(Progress { source: "source".into(), backup, period_ms, ..Progress::default() })
    };
    assert!(!world.step(9, 0, Report("why".into())) && world.claim(7, 0, FOLLOW));
    assert!(world.step(9, 0, Report("why".into())) && !world.step(9, 0, Report("x".repeat(2_000))));
    assert!(world.step(7, 1, at(1, 1_000)) && world.step(7, 2, at(49, 1_000)));
    let standby = world.catalog.standby().unwrap();
    assert_eq!((&*standby.failure, standby.lag_limit_ms()), ("why", 63_000));
    assert!(world.claim(8, 3, PROMOTE) && world.step(8, 4, Finish) && !world.step(9, 0, Report("late".into())));
}

/// Hazard H61.
#[test]
fn only_the_current_follower_changes_keyspaces() {
    let mut world = World::stable();
    let admitted = |world: &mut World| {
        [None, Some(7), Some(8)].map(|follower| {
            let command = CatalogCommand { follower, ..world.command(Kind::Keyspace(plain("a"))) };
            world.apply(&command).is_ok()
        })
    };
    assert!(world.claim(7, 0, FOLLOW));
    assert_eq!(admitted(&mut world), [false, true, false]);
    let name = "redis".to_owned();
    let protocol = "redis".to_owned();
    let of_port = ServedCommand::Create { name, protocol, clock: None, importing: false, history_ms: 0 };
    assert!(!world.operate(Kind::Keyspace(KeyspaceCommand::Served(of_port))));
    assert!(world.claim(8, 1, PROMOTE));
    assert_eq!(admitted(&mut world), [false, false, true]);
    assert!(world.step(8, 2, Finish));
    assert_eq!(admitted(&mut world), [true, false, false]);
}

#[test]
fn the_consistent_snapshot_is_held_until_the_promotion() {
    let mut world = World::stable();
    let [held, later] = [0, 5_000].map(|ms| Timestamp::new(PhysicalMs::new(world.now + ms).unwrap(), 0));
    let floor = |world: &mut World| world.run(Kind::Hold(HoldCommand::AdvanceFloor { to: later })).unwrap();
    assert!(world.claim(7, 0, FOLLOW) && world.step(7, 1, record(Some(held))));
    assert_eq!(floor(&mut world), CatalogReply::GcFloor(held));
    assert!(world.claim(8, 2, PROMOTE) && world.step(8, 3, Finish));
    assert_eq!(floor(&mut world), CatalogReply::GcFloor(later));
}

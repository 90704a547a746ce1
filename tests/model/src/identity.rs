//! A specification of how peers expose a restored or copied data directory (`docs/internals/design/0047-identity.md`). It
//! shares no code with the product.
//!
//! One node has a disk and, later, a second one: an image of the first. A process may start on either at any time, so the
//! image serves as a restored disk and as a copy, and the first disk as an original that returns. One peer is enough,
//! because stamps are kept per pair. It counts the votes of every process that has passed a handshake. Stamps arrive late
//! or never, and both sides crash.

use stateright::{Model, Property};

/// Once the peer has saved a stamp from after the image, the other disk never votes under a number used by then.
pub const NO_STALE_VOTE: &str = "no stale disk votes";
/// A node that has only ever connected from one disk is not exposed there, and one restore costs one healing.
pub const NO_FALSE_ACCUSATION: &str = "no honest disk is exposed";
/// The peer never counts the votes of two processes at once.
pub const ONE_PROCESS: &str = "one process votes";

/// How many stamps a run issues, which is less than the distance to the floor of a new log.
const STAMPS: u8 = 3;
const FLOOR: u8 = 10;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A handshake fails if the peer has heard a stamp that the disk has not issued.
    StampChecked,
    /// A stamp is durable before it is sent.
    DurableBeforeSent,
    /// A stamp rises only while its peer is connected.
    RaisedWhenConnected,
    /// The peer keeps what it has heard on its disk.
    HeardSaved,
    /// A late stamp does not lower what the peer has heard.
    HeardOnlyRises,
    /// The peer refuses a second process while the first responds.
    CopyRefused,
    /// An exposed node gives up every replica number that the catalog has allocated, even those that its disk lacks.
    NumbersFenced,
    /// A new log starts above all earlier stamps.
    NewLogForgiven,
}

/// What happens next. A number selects a disk and its process.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    TakeImage,
    Handshake(usize),
    /// The process crashes, or loses its connection.
    Disconnect(usize),
    Raise(usize),
    /// The stamp at this position in the network arrives.
    Deliver(usize),
    PeerSaves,
    PeerRestarts,
    /// The catalog replaces the node's replica with one of the next number.
    Reassign,
    /// The process opens the replica that the catalog lists.
    Open(usize),
    Rejoin(usize),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
struct Disk {
    told: u8,
    replica: Option<u8>,
    /// The lowest replica number that it may open.
    fence: u8,
    is_connected: bool,
    is_exposed: bool,
    /// Only for the properties: whether it has connected since the image, or since the other disk's healing.
    was_used: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Stamp {
    value: u8,
    /// Only for the properties: if it was issued after the image, the other disk and the replica number in use.
    outdates: Option<(usize, u8)>,
}

/// The state of the node, its peer and the catalog.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    disks: Vec<Disk>,
    network: Vec<Stamp>,
    issued: u8,
    heard: u8,
    saved: u8,
    listed: u8,
    has_healed: bool,
    /// The [`Stamp::outdates`] that the peer has received, and that it has had the time to save.
    received: Option<(usize, u8)>,
    outdated: Option<(usize, u8)>,
}

impl World {
    fn other(&self, disk: usize) -> Disk {
        self.disks.get(1 - disk).copied().unwrap_or_default()
    }
}

/// The model of stamps.
#[derive(Debug, Clone, Copy)]
pub struct IdentityModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl IdentityModel {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    fn is_refused(&self, world: &World, disk: usize) -> bool {
        world.other(disk).is_connected && self.has(Safeguard::CopyRefused)
    }
}

impl Model for IdentityModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World { disks: vec![Disk { replica: Some(0), ..Disk::default() }], ..World::default() }]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([TakeImage, PeerSaves, PeerRestarts, Reassign]);
        actions.extend((0..world.network.len()).map(Deliver));
        for disk in 0..world.disks.len() {
            actions.extend([Handshake(disk), Disconnect(disk), Raise(disk), Open(disk), Rejoin(disk)]);
        }
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        use Safeguard::*;
        let mut next = world.clone();
        match step {
            Step::TakeImage if world.disks.len() == 1 => {
                next.disks[0].was_used = world.disks[0].is_connected;
                next.disks.push(Disk { is_connected: false, was_used: false, ..world.disks[0] });
            }
            Step::Handshake(at) if !world.disks[at].is_exposed && !self.is_refused(world, at) => {
                let disk = &mut next.disks[at];
                disk.is_exposed = world.heard > disk.told && self.has(StampChecked);
                disk.is_connected = !disk.is_exposed;
                disk.was_used |= disk.is_connected;
            }
            Step::Disconnect(at) => next.disks[at].is_connected = false,
            Step::Raise(at)
                if world.issued < STAMPS && (world.disks[at].is_connected || !self.has(RaisedWhenConnected)) =>
            {
                next.issued += 1;
                next.disks[at].told += u8::from(self.has(DurableBeforeSent));
                if world.disks[at].is_connected {
                    let outdates = (world.disks.len() == 2 && !world.has_healed).then_some((1 - at, world.listed));
                    next.network.push(Stamp { value: world.disks[at].told + 1, outdates });
                }
            }
            Step::Deliver(position) => {
                let stamp = next.network.remove(position);
                next.heard = if self.has(HeardOnlyRises) { world.heard.max(stamp.value) } else { stamp.value };
                // This is the window: a disk that has connected before the stamp arrives is not exposed by it.
                next.received = world
                    .received
                    .max(stamp.outdates.filter(|(disk, _)| !world.disks[*disk].was_used && !world.has_healed));
            }
            Step::PeerSaves => {
                next.saved = if self.has(HeardSaved) { world.heard } else { 0 };
                next.outdated = world.received;
            }
            Step::PeerRestarts => {
                next.heard = world.saved;
                next.received = world.outdated;
                next.disks.iter_mut().for_each(|disk| disk.is_connected = false);
                next.network.clear();
            }
            Step::Reassign if world.listed < 1 => next.listed += 1,
            Step::Open(at) if world.disks[at].is_connected && world.listed >= world.disks[at].fence => {
                next.disks[at].replica = Some(world.listed);
            }
            Step::Rejoin(at) if world.disks[at].is_exposed && !world.has_healed && !self.is_refused(world, at) => {
                let old = world.disks[at];
                let fence = 1 + if self.has(NumbersFenced) { world.listed } else { old.replica? };
                next.disks.iter_mut().for_each(|disk| disk.was_used = disk.is_connected);
                let told = if self.has(NewLogForgiven) { FLOOR } else { old.told };
                next.disks[at] = Disk { told, fence, was_used: true, ..Disk::default() };
                next.has_healed = true;
            }
            _ => return None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_STALE_VOTE, |_, world: &World| {
                world.outdated.is_none_or(|(at, used)| {
                    !world.disks[at].is_connected || world.disks[at].replica.is_none_or(|replica| replica > used)
                })
            }),
            Property::always(NO_FALSE_ACCUSATION, |_, world: &World| {
                world.disks.iter().enumerate().all(|(at, disk)| !disk.is_exposed || world.other(at).was_used)
            }),
            Property::always(ONE_PROCESS, |_, world: &World| {
                !(world.other(0).is_connected && world.other(1).is_connected)
            }),
            Property::sometimes("an exposed node votes under a new number", |_, world: &World| {
                world.disks.iter().any(|disk| disk.fence > 0 && disk.is_connected && disk.replica.is_some())
            }),
            Property::sometimes("a moved node votes, and its original is exposed", |_, world: &World| {
                world.disks[0].is_exposed && world.other(0).is_connected && !world.has_healed
            }),
        ]
    }
}

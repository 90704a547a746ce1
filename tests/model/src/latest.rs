//! A specification of a latest read that finds a value with an expiry (`docs/internals/design/0003-timestamps.md`). It
//! shares no code with the product.
//!
//! The leader reads the newest version, and only then asks the oracle for the time. Meanwhile time passes, and clients
//! overwrite the key, perhaps through a successor. The reply must have been the key's state at some moment of the call,
//! so a value that any earlier call found expired cannot return. [`proven`](crate::proven) covers the snapshot read,
//! which is one step here.

use std::collections::BTreeSet;

use stateright::{Model, Property};

/// The reply was the key's state at some moment of the call.
pub const READ_IS_LINEARIZABLE: &str = "the read is linearizable";

const LAST: u8 = 5;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// The expiry is compared with a timestamp that was issued after the version was read.
    TimeAfterRead,
    /// A version that has expired by then proves nothing, so the key is read again.
    ExpiredReadAgain,
}

/// What happens next. A version is named by its expiry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Tick,
    Write(u8),
    Call,
    Read,
    Timestamp,
    Reply,
}

/// The key, and one read of it.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct World {
    now: u8,
    newest: u8,
    is_called: bool,
    /// What the key has held since the call began.
    states: BTreeSet<Option<u8>>,
    read: Option<u8>,
    /// The timestamp, and what its snapshot holds.
    snapshot: Option<(u8, Option<u8>)>,
    reply: Option<Option<u8>>,
}

impl World {
    fn live(&self) -> Option<u8> {
        (self.now < self.newest).then_some(self.newest)
    }
}

/// The model of a latest read.
#[derive(Debug, Clone, Copy)]
pub struct LatestModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl Model for LatestModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        vec![World::default()]
    }

    fn actions(&self, world: &World, actions: &mut Vec<Step>) {
        if world.reply.is_none() {
            actions.extend([Step::Tick, Step::Call, Step::Read, Step::Timestamp, Step::Reply]);
            actions.extend((0..=LAST).map(Step::Write));
        }
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = world.clone();
        match step {
            Step::Tick if world.now < LAST => next.now += 1,
            Step::Write(expiry) => next.newest = expiry,
            Step::Call => next.is_called = true,
            Step::Read if world.is_called && world.read.is_none() => next.read = Some(world.newest),
            Step::Timestamp if world.read.is_some() || self.without == Some(Safeguard::TimeAfterRead) => {
                next.snapshot = Some((world.now, world.live()));
            }
            Step::Reply => {
                let expiry = world.read?;
                let (at, in_snapshot) = world.snapshot?;
                let again = in_snapshot.filter(|_| self.without != Some(Safeguard::ExpiredReadAgain));
                next.reply = Some(if at < expiry { Some(expiry) } else { again });
            }
            _ => return None,
        }
        if next.is_called {
            next.states.insert(next.live());
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(READ_IS_LINEARIZABLE, |_, world: &World| {
                world.reply.is_none_or(|reply| world.states.contains(&reply))
            }),
            Property::sometimes("the reply is not the snapshot of its timestamp", |_, world: &World| {
                world.reply.zip(world.snapshot).is_some_and(|(reply, (_, in_snapshot))| reply != in_snapshot)
            }),
        ]
    }
}

//! A specification of postponed expiries (`docs/internals/design/0039-postponed-expiries.md`). It shares no code with
//! the product.
//!
//! A command reads two keys that expire at different times, and commits. Before each run it postpones them, one
//! transaction for each. Meanwhile a reader reads both keys and the command's effect, and a client sets a key with a
//! short TTL. The command may lose its reservation, or start again, at any time.
//!
//! A commit is one step, because transactions are serializable in any number of groups.

use stateright::{Model, Property};

/// No reader finds a key expired before a commit that found it alive.
pub const NO_KEY_RETURNS: &str = "no key returns";
/// A client's value stays until its expiry.
pub const NO_WRITE_IS_LOST: &str = "no write is lost";
/// A run commits if it keeps its reservation and ends within the window.
pub const THE_COMMAND_ENDS: &str = "the command ends";
/// A reader restores rows only once, unless they are postponed again.
pub const THE_READER_ENDS: &str = "the reader ends";

const DELAY: u8 = 3;
const WINDOW: u8 = 2;
const END_OF_TIME: u8 = 6;

/// A rule of the protocol that a run may omit.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Safeguard {
    /// A commit fails if a row that it read has reached its stored expiry.
    ExpiryConflicts,
    /// A reader deletes the overdue rows that it finds.
    OverdueDeleted,
    /// It then reads again.
    ReaderRunsAgain,
    /// It also restores the rows that are not yet overdue.
    LiveRestored,
    /// A rewrite validates its row.
    RewriteValidated,
    /// The reservation starts before the rewrites.
    ReservedFirst,
    /// The run waits for the rows that expire too soon to be rewritten.
    SkippedAwaited,
    /// An overdue row is deleted if its stored expiry is within the window.
    LeftoverDeleted,
}

/// What happens next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    Tick,
    /// A client overwrites the first key.
    Set,
    /// The command starts, also after a conflict or a crash.
    Start,
    LoseReservation,
    /// The command reads the next row to rewrite.
    Fetch,
    Rewrite,
    Skip,
    Run,
    Commit,
    Read,
    Restore,
    Answer,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Row {
    /// One bit, which is different for each value.
    value: u8,
    expiry: u8,
    is_postponed: bool,
}

impl Row {
    fn stored_expiry(self) -> u8 {
        self.expiry + if self.is_postponed { DELAY } else { 0 }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
enum Command {
    #[default]
    Idle,
    /// The next key, and its row once that is fetched.
    Postponing(usize, Option<Row>),
    /// The values that it found alive.
    Running(u8),
    Committed(u8),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct Reading {
    /// The values that it found expired before the command's commit.
    expired: u8,
    to_restore: [bool; 2],
    has_overdue: bool,
}

/// The rows and the clients.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct World {
    now: u8,
    rows: [Option<Row>; 2],
    /// What clients have last written.
    written: [Option<Row>; 2],
    command: Command,
    /// The rows that have changed since the command's last snapshot.
    changed: [bool; 2],
    is_reserved: bool,
    window_end: u8,
    skipped_until: u8,
    reading: Option<Reading>,
    has_restored: bool,
    reported_expired: u8,
    command_starved: bool,
    reader_starved: bool,
}

impl World {
    fn write(&mut self, key: usize, row: Option<Row>) {
        self.rows[key] = row;
        self.changed[key] = true;
    }

    fn alive(&self, rows: [Option<Row>; 2]) -> u8 {
        rows.iter().flatten().filter(|row| self.now < row.expiry).map(|row| row.value).sum()
    }
}

/// The expiry model.
#[derive(Debug, Clone, Copy)]
pub struct ExpiryModel {
    /// The rule to omit.
    pub without: Option<Safeguard>,
}

impl ExpiryModel {
    fn has(&self, safeguard: Safeguard) -> bool {
        self.without != Some(safeguard)
    }

    fn may_write(&self, world: &World) -> bool {
        !world.is_reserved || !(self.has(Safeguard::ReservedFirst) || matches!(world.command, Command::Running(_)))
    }

    fn command_step(&self, mut world: World, step: Step) -> Option<World> {
        use Command::*;
        use Safeguard::*;
        let now = world.now;
        world.command = match (step, world.command) {
            (Step::Start, Idle | Postponing(..) | Running(_)) => {
                world.is_reserved = true;
                world.window_end = now + WINDOW;
                world.skipped_until = 0;
                Postponing(0, None)
            }
            (Step::Fetch, Postponing(key @ 0..2, _)) => {
                world.changed = [false; 2];
                let due = world.rows[key].filter(|row| row.stored_expiry() <= now + WINDOW);
                let due = due.filter(|row| !row.is_postponed || self.has(LeftoverDeleted));
                Postponing(key + usize::from(due.is_none()), due)
            }
            (Step::Rewrite, Postponing(key, Some(row))) if !(world.changed[key] && self.has(RewriteValidated)) => {
                world.write(key, (!row.is_postponed).then_some(Row { is_postponed: true, ..row }));
                world.has_restored = false;
                Postponing(key + 1, None)
            }
            (Step::Skip, Postponing(key, Some(row))) => {
                world.skipped_until = world.skipped_until.max(row.stored_expiry());
                Postponing(key + 1, None)
            }
            (Step::Run, Postponing(2, _)) if world.skipped_until <= now || !self.has(SkippedAwaited) => {
                world.changed = [false; 2];
                Running(world.alive(world.rows))
            }
            (Step::Commit, Running(found)) => {
                let has_conflict = world.changed.contains(&true);
                world.command_starved |= has_conflict && world.is_reserved && now <= world.window_end;
                world.is_reserved = false;
                if has_conflict { Idle } else { Committed(found) }
            }
            _ => return None,
        };
        Some(world)
    }

    fn reader_step(&self, mut world: World, step: Step) -> Option<World> {
        use Safeguard::*;
        let now = world.now;
        world.reading = match (step, world.reading) {
            (Step::Read, None) => {
                let has_overdue = self.has(OverdueDeleted) && world.rows.iter().flatten().any(|row| row.expiry <= now);
                let is_restored = |row: Row| row.is_postponed && (row.expiry <= now || self.has(LiveRestored));
                let to_restore = world.rows.map(|row| has_overdue && row.is_some_and(is_restored));
                let expired = match world.command {
                    Command::Committed(_) => 0,
                    _ => world.written.iter().flatten().map(|row| row.value).sum::<u8>() & !world.alive(world.rows),
                };
                world.reader_starved |= has_overdue && world.has_restored;
                world.has_restored = has_overdue;
                Some(Reading { expired, to_restore, has_overdue })
            }
            (Step::Restore, Some(mut reading)) if self.may_write(&world) => {
                let key = reading.to_restore.iter().position(|is_due| *is_due)?;
                if let Some(row) = world.rows[key].filter(|row| row.is_postponed) {
                    world.write(key, (now < row.expiry).then_some(Row { is_postponed: false, ..row }));
                }
                reading.to_restore[key] = false;
                Some(reading)
            }
            (Step::Answer, Some(Reading { expired, to_restore: [false, false], has_overdue })) => {
                world.reported_expired |= if has_overdue && self.has(ReaderRunsAgain) { 0 } else { expired };
                None
            }
            _ => return None,
        };
        Some(world)
    }
}

impl Model for ExpiryModel {
    type State = World;
    type Action = Step;

    fn init_states(&self) -> Vec<World> {
        let rows = [1, 2].map(|number| Some(Row { value: number, expiry: number, is_postponed: false }));
        vec![World { rows, written: rows, ..World::default() }]
    }

    fn actions(&self, _: &World, actions: &mut Vec<Step>) {
        use Step::*;
        actions.extend([Tick, Set, Start, LoseReservation, Fetch, Rewrite, Skip, Run, Commit, Read, Restore, Answer]);
    }

    fn next_state(&self, world: &World, step: Step) -> Option<World> {
        let mut next = *world;
        match step {
            Step::Tick if world.now < END_OF_TIME => {
                next.now += 1;
                for (row, changed) in next.rows.iter_mut().zip(&mut next.changed) {
                    let has_expired = row.take_if(|row| row.stored_expiry() <= next.now).is_some();
                    *changed |= has_expired && self.has(Safeguard::ExpiryConflicts);
                }
            }
            Step::Set if self.may_write(world) && world.written[0].is_some_and(|row| row.value == 1) => {
                next.written[0] = Some(Row { value: 4, expiry: world.now + 1, is_postponed: false });
                next.write(0, next.written[0]);
            }
            Step::LoseReservation => next.is_reserved = false,
            Step::Read | Step::Restore | Step::Answer => return self.reader_step(next, step),
            _ => return self.command_step(next, step),
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always(NO_KEY_RETURNS, |_, world: &World| match world.command {
                Command::Committed(found) => found & world.reported_expired == 0,
                _ => true,
            }),
            Property::always(NO_WRITE_IS_LOST, |_, world: &World| {
                world.alive(world.rows) == world.alive(world.written)
            }),
            Property::always(THE_COMMAND_ENDS, |_, world: &World| !world.command_starved),
            Property::always(THE_READER_ENDS, |_, world: &World| !world.reader_starved),
            Property::sometimes("a run outlasts both keys", |_, world: &World| {
                world.command == Command::Running(3) && world.alive(world.rows) == 0 && world.changed == [false; 2]
            }),
        ]
    }
}

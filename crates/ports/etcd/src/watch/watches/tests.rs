use drover_types::Interval;
use proptest::prelude::*;

use super::progress::{HOLD_BYTES, HOLD_TIMEOUT};
use super::*;

const PLAIN: Options = Options { id: 0, start: 0, puts: true, deletes: true, notifies: false, fragments: false };

fn event(mod_revision: i64, bytes: usize) -> pb::Event {
    let kv = pb::KeyValue { mod_revision, value: vec![0; bytes].into(), ..Default::default() };
    pb::Event { kv: Some(kv), ..Default::default() }
}

fn update(native: u64, revisions: &[i64], resolved: i64) -> Input {
    let events = revisions.iter().map(|revision| event(*revision, 0)).collect();
    Input::Update(Update { native: NativeId(native), events, resolved })
}

fn create(options: Options, revision: i64) -> Input {
    Input::Create { options, source: Source::Keys { keys: Interval::all(), previous: false }, revision }
}

struct Script {
    watches: Watches,
    now: Instant,
}

impl Script {
    /// Starts the native watches 1, 2, … at revision 10.
    fn new(all: &[Options]) -> Self {
        let mut script = Self { watches: Watches::default(), now: Instant::now() };
        for (native, options) in (1..).zip(all) {
            script.run(create(*options, 10));
            script.run(update(native, &[], 10));
        }
        script
    }

    /// Returns each response as `id@revision`, its flags and the revisions of its events.
    fn run(&mut self, input: Input) -> String {
        self.watches.apply(input, self.now);
        let show = |response: pb::WatchResponse| {
            let mut words = vec![format!("{}@{}", response.watch_id, response.header.unwrap().revision)];
            let flags = [(response.created, "created"), (response.canceled, "canceled"), (response.fragment, "part")];
            words.extend(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, name)| name.to_string()));
            words.extend(response.events.iter().map(|event| revision_of(event).to_string()));
            words.join(" ")
        };
        std::iter::from_fn(|| self.watches.next_response()).map(show).collect::<Vec<_>>().join(", ")
    }

    /// Watch 0 has sent revision 13, and a progress request waits for watch 1 to reach it.
    fn holding() -> Self {
        let mut script = Self::new(&[PLAIN, PLAIN]);
        assert_eq!(script.run(Input::Progress { revision: 11 }), "");
        assert_eq!(script.run(update(1, &[13], 13)), "0@13 13");
        assert_eq!(script.run(update(2, &[], 12)), "");
        assert_eq!(script.run(update(1, &[14], 14)), "");
        script
    }
}

#[test]
fn a_reused_id_gets_no_events_of_the_cancelled_watch() {
    let named = Options { id: 7, ..PLAIN };
    let mut script = Script::new(&[named]);
    assert_eq!(script.run(create(named, 10)), "-1@10 created canceled");
    assert_eq!(script.run(Input::Cancel { id: 7, revision: 11 }), "7@11 canceled");
    assert_eq!(script.run(create(named, 11)), "");
    assert_eq!(script.run(update(2, &[], 12)), "7@12 created");
    assert_eq!(script.run(update(1, &[13], 13)), "");
}

#[test]
fn a_watch_that_fails_to_start_takes_an_id_only_if_it_is_compacted() {
    let mut script = Script::new(&[]);
    script.run(create(PLAIN, 10));
    assert!(!script.watches.takes_requests());
    assert_eq!(script.run(Input::End(NativeId(1), End::Failed("full".into()))), "-1@10 created canceled");
    script.run(create(PLAIN, 10));
    assert_eq!(script.run(Input::End(NativeId(2), End::Compacted(9))), "0@10 created, 0@0 canceled");
}

#[test]
fn filtered_events_do_not_postpone_a_notification() {
    let mut script = Script::new(&[Options { puts: false, notifies: true, ..PLAIN }, PLAIN]);
    script.now += NOTIFY_INTERVAL / 2;
    assert_eq!(script.run(update(1, &[11], 11)), "");
    script.now += NOTIFY_INTERVAL / 2;
    assert_eq!(script.run(update(1, &[12], 13)), "0@13");
    assert_eq!(script.run(update(2, &[], 13)), "");
}

#[test]
fn a_future_watch_gets_neither_events_nor_progress_before_its_start() {
    let mut script = Script::new(&[Options { start: 20, notifies: true, ..PLAIN }]);
    script.now += NOTIFY_INTERVAL;
    script.run(Input::Progress { revision: 11 });
    assert_eq!(script.run(update(1, &[11], 12)), "");
    assert_eq!(script.run(update(1, &[19, 20], 25)), "0@20 20");
}

#[test]
fn only_a_watch_that_asks_for_fragments_gets_them() {
    let mut script = Script::new(&[PLAIN, Options { fragments: true, ..PLAIN }]);
    let events = [FRAGMENT_BYTES, 1, FRAGMENT_BYTES / 2, FRAGMENT_BYTES].map(|bytes| event(11, bytes));
    let large = |native| Input::Update(Update { native: NativeId(native), events: events.to_vec(), resolved: 12 });
    assert_eq!(script.run(large(1)), "0@11 11 11 11 11");
    assert_eq!(script.run(large(2)), "1@11 part 11, 1@11 part 11 11, 1@11 11");
}

#[test]
fn progress_separates_the_events_of_busy_watches() {
    assert_eq!(Script::holding().run(update(2, &[13, 15], 15)), "1@13 13, -1@13, 0@14 14, 1@15 15");
}

#[test]
fn a_stalled_watch_delays_the_others_only_once() {
    let mut script = Script::holding();
    script.now += HOLD_TIMEOUT;
    assert_eq!(script.watches.timer(), Some(script.now));
    assert_eq!(script.run(Input::Timer), "0@14 14");
    assert_eq!(script.run(update(1, &[15], 15)), "0@15 15");
    assert_eq!(script.run(update(2, &[], 16)), "-1@15");
}

#[test]
fn held_events_are_limited_in_size() {
    let mut script = Script::holding();
    let events = vec![event(15, HOLD_BYTES)];
    assert!(script.watches.has_backlog());
    assert_eq!(script.run(Input::Update(Update { native: NativeId(1), events, resolved: 15 })), "0@14 14, 0@15 15");
    assert!(!script.watches.has_backlog());
}

/// Native watches that advance at any pace, and a client that checks every response. Every third revision is an event.
#[derive(Default)]
struct Model {
    watches: Watches,
    revision: i64,
    cursors: BTreeMap<u64, i64>,
    /// The native watches that owe an update.
    asked: Vec<u64>,
    /// The start of the last requested watch, and its native id until its first update.
    starting: (i64, Option<u64>),
    /// The revision at which the client would resume each watch.
    resume_at: BTreeMap<i64, i64>,
    unanswered: VecDeque<i64>,
}

fn events_in(first: i64, last: i64) -> Vec<i64> {
    (first..=last).filter(|revision| revision % 3 == 0).collect()
}

impl Model {
    fn apply(&mut self, input: Input, now: Instant) {
        for command in self.watches.apply(input, now) {
            match command {
                Command::Create { native, after, .. } => {
                    self.cursors.insert(native.0, after);
                    self.starting.1 = Some(native.0);
                }
                Command::Resolve(native) => self.asked.push(native.0),
                Command::Cancel(_) => {}
            }
        }
        while let Some(response) = self.watches.next_response() {
            self.receive(&response);
        }
        if self.resume_at.is_empty() {
            self.unanswered.clear();
        }
    }

    fn receive(&mut self, response: &pb::WatchResponse) {
        let id = response.watch_id;
        let revision = response.header.unwrap().revision;
        if response.created {
            self.resume_at.insert(id, if self.starting.0 == 0 { revision + 1 } else { self.starting.0 });
        } else if response.canceled {
            self.resume_at.remove(&id).unwrap();
        } else {
            assert!(self.resume_at.contains_key(&id) || self.unanswered.pop_front().unwrap() <= revision);
            for (_, next) in self.resume_at.iter_mut().filter(|(watch, _)| id == NO_WATCH || id == **watch) {
                assert!(revision + 1 >= *next, "a resumed watch would go back");
                assert_eq!(response.events.iter().map(revision_of).collect::<Vec<_>>(), events_in(*next, revision));
                *next = revision + 1;
            }
        }
    }

    fn advance(&mut self, native: u64, by: i64, now: Instant) {
        let Some(cursor) = self.cursors.get_mut(&native) else { return };
        let after = *cursor;
        if self.starting.1.take_if(|starting| *starting == native).is_none() {
            *cursor = self.revision.min(after + by);
        }
        let input = update(native, &events_in(after + 1, *cursor), *cursor);
        self.apply(input, now);
    }
}

proptest! {
    #[test]
    fn a_client_may_resume_after_any_response_and_every_progress_request_is_answered(
        steps in prop::collection::vec((0..16, 1..5_u64, 0..40_i64), 0..200),
    ) {
        let mut model = Model { revision: 50, ..Model::default() };
        let mut now = Instant::now();
        for (kind, native, number) in steps {
            let revision = model.revision;
            match kind {
                0..=4 if model.starting.1.is_some() => {}
                0 | 1 if model.cursors.len() < 4 => {
                    model.starting.0 = if kind == 0 { 0 } else { revision + 1 - number };
                    model.apply(create(Options { start: model.starting.0, notifies: true, ..PLAIN }, revision), now);
                }
                2 => model.apply(Input::Cancel { id: number / 2, revision }, now),
                3 | 4 => {
                    model.unanswered.push_back(revision);
                    model.apply(Input::Progress { revision }, now);
                }
                5 => {
                    now += HOLD_TIMEOUT;
                    model.apply(Input::Timer, now);
                }
                6..=8 => model.revision += number / 8,
                _ => model.advance(native, number, now),
            }
        }
        // Writes continue, and only the watches that were asked advance.
        for _ in 0..10 {
            for native in std::mem::take(&mut model.asked) {
                model.revision += 3;
                model.advance(native, model.revision, now);
            }
        }
        prop_assert!(model.unanswered.is_empty() && !model.watches.has_backlog());
    }
}

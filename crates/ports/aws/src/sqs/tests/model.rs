//! Compares a queue with a plain list of messages. Times are in seconds.

use proptest::prelude::*;

use super::*;

struct Entry {
    body: String,
    hidden_until: u64,
    sent: u64,
    /// The latest delivery, or null.
    delivery: Value,
}

impl Entry {
    fn is_in_flight(&self, now: u64) -> bool {
        self.hidden_until > now && !self.delivery.is_null()
    }
}

struct Model {
    q: Fixture,
    now: u64,
    retention: u64,
    entries: Vec<Entry>,
    deliveries: Vec<Value>,
}

impl Model {
    fn send(&mut self, body: String, delay: u64, retention: u64) {
        self.q.set("DelaySeconds", &delay.to_string()).unwrap();
        self.q.set("MessageRetentionPeriod", &retention.to_string()).unwrap();
        self.retention = retention;
        self.advance(0);
        self.q.send(&body);
        self.entries.push(Entry { body, hidden_until: self.now + delay, sent: self.now, delivery: Value::Null });
    }

    /// Whether two messages must keep their order.
    fn are_ordered(&self, a: usize, b: usize) -> bool {
        a == b || (self.q.queue != "q" && self.entries[a].body[..1] == self.entries[b].body[..1])
    }

    fn receive(&mut self, count: usize, timeout: u64) {
        let all = 0..self.entries.len();
        let blocks = |other: usize, index| {
            self.are_ordered(other, index) && other <= index && self.entries[other].hidden_until > self.now
        };
        let mut free = Vec::from_iter(all.clone().filter(|index| !all.clone().any(|other| blocks(other, *index))));
        let messages = self.q.receive_with(json!({"MaxNumberOfMessages": count, "VisibilityTimeout": timeout}));
        assert_eq!(messages.len(), count.min(free.len()));
        for message in messages {
            let index =
                free.remove(free.iter().position(|index| message["Body"] == self.entries[*index].body).unwrap());
            assert!(!free.iter().any(|other| *other < index && self.are_ordered(*other, index)));
            self.deliveries.push(message.clone());
            self.entries[index].hidden_until = self.now + timeout;
            self.entries[index].delivery = message;
        }
    }

    /// Changes the timeout of a recent delivery, or deletes its message.
    fn finish(&mut self, age: usize, timeout: Option<u64>) {
        let Some(delivery) = self.deliveries.iter().nth_back(age) else { return };
        let entry = self.entries.iter_mut().find(|entry| entry.delivery == *delivery);
        match timeout {
            Some(timeout) if self.q.change(delivery, timeout).is_ok() => {
                entry.unwrap().hidden_until = self.now + timeout
            }
            Some(_) => assert!(entry.is_none_or(|entry| !entry.is_in_flight(self.now))),
            None => {
                assert!(self.q.delete(delivery).is_ok() || entry.is_none());
                self.entries.retain(|entry| entry.delivery != *delivery);
            }
        }
    }

    fn advance(&mut self, seconds: u64) {
        self.now += seconds;
        self.q.sqs.advance(seconds * 1000);
        self.entries.retain(|entry| entry.sent + self.retention > self.now);
    }

    fn counts(&self) -> [usize; 3] {
        let visible = self.entries.iter().filter(|entry| entry.hidden_until <= self.now).count();
        let in_flight = self.entries.iter().filter(|entry| entry.is_in_flight(self.now)).count();
        [visible, in_flight, self.entries.len() - visible - in_flight]
    }
}

proptest! {
    #[test]
    fn a_queue_delivers_and_counts_what_the_model_does(
        fifo: bool,
        events in prop::collection::vec((0..8, 0..4usize, 0..4u64, 1..20u64), 0..80),
    ) {
        let q = Fixture::new(if fifo { "q.fifo" } else { "q" }, json!({}));
        let mut model = Model { q, now: 0, retention: 0, entries: Vec::new(), deliveries: Vec::new() };
        for (number, (event, choice, seconds, retention)) in events.into_iter().enumerate() {
            match event {
                0..=2 => model.send(format!("{}-{number}", choice % 3), seconds.saturating_sub(1), retention),
                3 | 4 => model.receive(choice + 1, seconds),
                5 => model.finish(choice, None),
                6 => model.finish(choice, Some(seconds)),
                _ => model.advance(seconds),
            }
            prop_assert_eq!(model.q.counts(), model.counts());
        }
    }
}

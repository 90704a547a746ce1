//! Message move tasks.

use drover_types::Interval;

use super::*;
use crate::sqs::rows::MOVING;

fn arn(queue: &str) -> String {
    format!("arn:aws:sqs:us-east-1:123456789012:{queue}")
}

impl Fixture {
    /// A dead-letter queue with the words of each origin.
    fn dead_letters(queue: &'static str, origins: &[(&'static str, &str)]) -> Self {
        let mut q = Self::new(queue, json!({}));
        for (origin, words) in origins {
            q.create(origin, json!({}));
            q.on(origin).redrive(queue, 1).unwrap();
            q.send(words);
            q.reject_all();
        }
        Self { queue, ..q }
    }

    fn on(&mut self, queue: &'static str) -> &mut Self {
        self.queue = queue;
        self
    }

    fn reject_all(&mut self) {
        while !self.receive_with(json!({"MaxNumberOfMessages": 10, "VisibilityTimeout": 0})).is_empty() {}
    }

    fn start(&mut self, mut body: Value) -> Result<Value> {
        body["SourceArn"] = arn(self.queue).into();
        self.call("StartMessageMoveTask", body)
    }

    /// Lets a new node take over, and returns the task's status or failure with its progress.
    fn resume(&mut self) -> String {
        self.sqs.advance(6_000);
        self.sqs.run_tasks();
        self.sqs.validate();
        let task = &self.ok("ListMessageMoveTasks", json!({"SourceArn": arn(self.queue)}))["Results"][0];
        let status = task["FailureReason"].as_str().or(task["Status"].as_str()).unwrap();
        format!("{status} {}/{}", task["ApproximateNumberOfMessagesMoved"], task["ApproximateNumberOfMessagesToMove"])
    }
}

#[test]
fn messages_return_to_their_origins_in_order_as_new_ones() {
    for [dead, first, second] in [["d", "p", "q"], ["d.fifo", "p.fifo", "q.fifo"]] {
        let mut q = Fixture::dead_letters(dead, &[(first, "a1 a2 a3"), (second, "a4")]);
        let before = q.receive_with(json!({"MaxNumberOfMessages": 10, "VisibilityTimeout": 0}));
        q.start(json!({})).unwrap();
        assert_eq!((q.resume(), q.counts()), ("COMPLETED 4/4".into(), [0; 3]));
        let after = &q.on(first).expect(10, "a1 a2 a3")[0];
        assert_ne!(after["MessageId"], before[0]["MessageId"]);
        assert_eq!(after["Attributes"]["ApproximateReceiveCount"], "1");
        assert_eq!(after["Attributes"]["DeadLetterQueueSourceArn"], Value::Null);
        q.on(second).expect(10, "a4");
        assert_eq!(q.sqs.rows(Interval::prefix(MOVING)), []);
    }
}

#[test]
fn a_task_keeps_its_rate_and_its_node_until_it_is_cancelled() {
    let mut q = Fixture::dead_letters("d", &[("q", "a b c d e f g")]);
    let handle = q.start(json!({"MaxNumberOfMessagesPerSecond": 2})).unwrap();
    assert_refused(q.start(json!({})), "already a task running");
    let stamp = Some(q.sqs.step_task("d", None).unwrap().stamp);
    for (ms, stamp, left) in [(999, stamp, 5), (1, None, 5), (0, stamp, 3), (1000, stamp, 3), (60_000, None, 1)] {
        q.sqs.advance(ms);
        q.sqs.step_task("d", stamp);
        assert_eq!(q.counts(), [left, 0, 0]);
    }
    assert_eq!(q.ok("CancelMessageMoveTask", handle.clone()), json!({"ApproximateNumberOfMessagesMoved": 6}));
    assert_refused(q.call("CancelMessageMoveTask", handle), "already ended");
    assert_eq!(q.resume(), "CANCELLED 6/7");
    q.expect(10, "g");
}

#[test]
fn a_task_ends_although_its_messages_come_back() {
    for [dead, origin] in [["d", "q"], ["d.fifo", "q.fifo"]] {
        let mut q = Fixture::dead_letters(dead, &[(origin, "a1 a2")]);
        q.start(json!({"MaxNumberOfMessagesPerSecond": 1})).unwrap();
        assert_eq!(q.resume(), "RUNNING 1/2");
        q.on(origin).reject_all();
        assert_eq!(q.on(dead).resume(), "COMPLETED 2/2");
        q.expect(10, "a1");
    }
}

#[test]
fn a_message_in_flight_stays_and_no_fifo_message_passes_it() {
    for (dead, origin, status, words) in
        [("d", "q", "COMPLETED 1/1", "a2"), ("d.fifo", "q.fifo", "RUNNING 0/2", "a1 a2")]
    {
        let mut q = Fixture::dead_letters(dead, &[(origin, "a1 a2")]);
        let held = q.expect(1, "a1");
        q.start(json!({})).unwrap();
        assert_eq!(q.resume(), status);
        q.change(&held[0], 0).unwrap();
        assert!(q.resume().starts_with("COMPLETED"));
        q.on(origin).expect(10, words);
    }
}

#[test]
fn a_message_without_a_destination_fails_the_task_and_stays() {
    let mut q = Fixture::dead_letters("d", &[("p", "a"), ("q", "b")]);
    let run = |q: &mut Fixture, body| q.on("d").start(body).map(|_| q.resume()).unwrap();
    q.on("q").set("RedrivePolicy", "").unwrap();
    assert_eq!(run(&mut q, json!({})), "MessageSourceHasChangedItsRedrivePolicy 1/2");
    q.on("q").ok("DeleteQueue", json!({}));
    assert_eq!(run(&mut q, json!({})), "AWS.SimpleQueueService.NonExistentQueue 0/1");
    assert_eq!(run(&mut q, json!({"DestinationArn": arn("p")})), "COMPLETED 1/1");
    q.send("c");
    (0..70).for_each(|_| assert_eq!(run(&mut q, json!({})), "CouldNotDetermineMessageSource 0/1"));
    q.expect(10, "c");
    q.on("p").expect(10, "a b");
}

#[test]
fn a_purge_completes_a_task_and_a_deletion_forgets_it() {
    let mut q = Fixture::dead_letters("d", &[("q", "a b")]);
    q.start(json!({"MaxNumberOfMessagesPerSecond": 1})).unwrap();
    q.resume();
    q.ok("PurgeQueue", json!({}));
    q.send("c");
    assert_eq!(q.resume(), "COMPLETED 1/2");
    q.start(json!({})).unwrap();
    q.ok("DeleteQueue", json!({}));
    q.create("d", json!({}));
    assert_eq!(q.ok("ListMessageMoveTasks", json!({"SourceArn": arn("d")})), json!({"Results": []}));
    q.sqs.run_tasks();
    assert_eq!(q.sqs.rows(Interval::prefix(MOVING)), []);
}

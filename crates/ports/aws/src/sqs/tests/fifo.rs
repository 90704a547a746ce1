//! Groups, deduplication and receive attempts.

use super::*;

fn fifo() -> Fixture {
    Fixture::new("q.fifo", json!({}))
}

#[test]
fn a_group_is_not_overtaken_while_any_of_its_messages_is_in_flight() {
    let mut q = fifo();
    q.send("a1 a2 a3 a4");
    let messages = q.expect(3, "a1 a2 a3");
    q.delete(&messages[2]).unwrap();
    q.change(&messages[1], 0).unwrap();
    q.expect(10, "");
    q.sqs.advance(30_000);
    let again = q.expect(1, "a1");
    assert_refused(q.change(&messages[1], 60), "has expired");
    q.delete(&again[0]).unwrap();
    q.expect(10, "a2 a4");
}

#[test]
fn a_released_first_message_returns_at_once_and_the_next_stays_in_flight() {
    let mut q = fifo();
    q.send("a1 a2 a3");
    let messages = q.expect(2, "a1 a2");
    q.change(&messages[0], 0).unwrap();
    let again = q.expect(10, "a1");
    q.delete(&again[0]).unwrap();
    q.change(&messages[1], 60).unwrap();
    q.expect(10, "");
    q.delete(&messages[1]).unwrap();
    q.expect(10, "a3");
}

#[test]
fn a_shorter_delay_does_not_reorder_a_group() {
    let mut q = fifo();
    for (delay, word) in [("0", "a1"), ("5", "a2"), ("0", "a3")] {
        q.set("DelaySeconds", delay).unwrap();
        q.send(word);
    }
    let first = q.expect(10, "a1");
    q.delete(&first[0]).unwrap();
    q.expect(10, "");
    q.sqs.advance(5000);
    q.expect(10, "a2 a3");
}

#[test]
fn a_group_continues_when_its_first_message_expires() {
    let mut q = Fixture::new("q.fifo", json!({"MessageRetentionPeriod": "60", "VisibilityTimeout": "3600"}));
    q.send("a1 b1");
    q.expect(1, "a1");
    q.sqs.advance(30_000);
    q.send("a2 b2");
    q.sqs.advance(30_000);
    assert_eq!(q.counts(), [2, 0, 0]);
    q.expect(10, "b2 a2");
}

#[test]
fn neither_a_blocked_group_nor_a_busy_one_starves_the_others() {
    let mut q = fifo();
    (0..5000).for_each(|number| q.send(&format!("a{number}")));
    q.send("b c");
    let first = q.expect(1, "a0");
    q.expect(1, "b");
    q.sqs.advance(1);
    q.delete(&first[0]).unwrap();
    q.expect(2, "c a1");
}

#[test]
fn a_duplicate_gets_the_first_id_for_five_minutes_even_after_the_delete() {
    let mut q = fifo();
    let send = |q: &mut Fixture, body: &str| {
        q.ok("SendMessage", json!({"MessageBody": body, "MessageGroupId": body, "MessageDeduplicationId": "1"}))
    };
    let first = send(&mut q, "a");
    let received = q.expect(10, "a");
    q.delete(&received[0]).unwrap();
    q.sqs.advance(299_999);
    let second = send(&mut q, "b");
    assert_eq!(
        ["MessageId", "SequenceNumber", "MD5OfMessageBody"].map(|of| first[of] == second[of]),
        [true, true, false]
    );
    q.sqs.advance(1);
    send(&mut q, "c");
    q.set("DeduplicationScope", "messageGroup").unwrap();
    for body in ["d", "e", "d"] {
        send(&mut q, body);
    }
    q.expect(10, "c d e");
}

#[test]
fn a_repeated_attempt_gets_the_same_receipts_until_another_consumer_has_the_group() {
    let mut q = fifo();
    q.send("a1 a2");
    let attempt = json!({"ReceiveRequestAttemptId": "x", "MaxNumberOfMessages": 2});
    let first = q.receive_with(attempt.clone());
    q.sqs.advance(20_000);
    assert_eq!(q.receive_with(attempt.clone()), first);
    q.sqs.advance(20_000);
    assert_eq!(q.counts(), [0, 2, 0]);
    q.sqs.advance(10_000);
    q.expect(1, "a1");
    assert!(q.receive_with(attempt).is_empty());
}

//! What both kinds of queue do.

use drover_types::Interval;

use super::*;

fn both() -> [Fixture; 2] {
    ["q", "q.fifo"].map(|name| Fixture::new(name, json!({})))
}

#[test]
fn one_consumer_holds_a_message_until_its_timeout_ends() {
    for mut q in both() {
        q.send("a");
        q.expect(10, "a");
        q.sqs.advance(29_999);
        q.expect(10, "");
        assert_eq!(q.counts(), [0, 1, 0]);
        q.sqs.advance(1);
        let attributes = &q.expect(10, "a")[0]["Attributes"];
        assert_eq!(attributes["ApproximateReceiveCount"], "2");
        assert_eq!(attributes["ApproximateFirstReceiveTimestamp"], attributes["SentTimestamp"]);
    }
}

/// Hazard H85.
#[test]
fn a_stale_receipt_does_not_change_a_later_delivery() {
    for mut q in both() {
        q.send("a");
        let stale = &q.expect(1, "a")[0];
        q.change(stale, 0).unwrap();
        let latest = &q.expect(1, "a")[0];
        assert_refused(q.change(stale, 0), "has expired");
        assert_eq!(q.delete(stale).is_ok(), q.queue == "q");
        assert_eq!(q.counts(), [0, 1, 0]);
        q.sqs.advance(300_000);
        assert_refused(q.change(latest, 43_000), "beyond the limit");
        q.delete(latest).unwrap();
        q.delete(latest).unwrap();
        assert_eq!(q.sqs.rows(Interval::all()).len(), 1, "only the metadata row is left");
    }
}

#[test]
fn a_send_below_the_floor_is_received() {
    for mut q in both() {
        // Each receive raises the floor past the current millisecond, in which the next message is due.
        for word in ["a", "b", "c"] {
            q.send(word);
            q.expect(10, word);
        }
    }
}

#[test]
fn polling_an_empty_queue_stops_writing() {
    for mut q in both() {
        q.send("a");
        let message = &q.expect(1, "a")[0];
        q.delete(message).unwrap();
        let [before, after] = [(); 2].map(|()| {
            q.sqs.advance(31_000);
            q.expect(1, "");
            q.sqs.rows(Interval::all())
        });
        assert_eq!(before, after);
    }
}

#[test]
fn a_long_poll_learns_when_a_delay_ends() {
    for mut q in both() {
        q.set("DelaySeconds", "2").unwrap();
        q.send("a");
        q.sqs.advance(700);
        for retry_ms in [1000, 300] {
            assert_eq!(q.counts(), [0, 0, 1]);
            assert_eq!(q.ok("ReceiveMessage", json!({}))["RetryMs"], retry_ms);
            q.sqs.advance(retry_ms);
        }
        q.expect(1, "a");
    }
}

#[test]
fn old_messages_and_receipts_do_not_reach_a_purged_or_recreated_queue() {
    for operation in ["PurgeQueue", "DeleteQueue"] {
        for mut q in both() {
            q.send("a1 b1");
            let old = &q.expect(1, "a1")[0];
            q.ok(operation, json!({}));
            q.create(q.queue, json!({}));
            q.send("a2");
            q.expect(10, "a2");
            q.delete(old).unwrap();
            assert_eq!(q.counts(), [0, 1, 0]);
        }
    }
}

#[test]
fn dead_letters_are_in_exactly_one_queue_and_do_not_hide_other_messages() {
    for (mut q, target) in both().into_iter().zip(["dead", "dead.fifo"]) {
        q.create(target, json!({"MessageRetentionPeriod": "10"}));
        q.redrive(target, 1).unwrap();
        let words = ('a'..='y').map(String::from);
        let ids = Vec::from_iter(words.map(|word| {
            q.send(&word);
            q.expect(1, &word)[0]["MessageId"].take()
        }));
        q.sqs.advance(30_000);
        q.send("z");
        q.expect(1, "z");
        assert_eq!((q.counts(), q.sqs.counts(target)), ([0, 1, 0], [25, 0, 0]));

        let source = std::mem::replace(&mut q.queue, target);
        let letter = &q.expect(3, "a b c")[0];
        assert_eq!(letter["MessageId"], ids[0]);
        assert_eq!(letter["Attributes"]["ApproximateReceiveCount"], "2");
        assert_eq!(
            letter["Attributes"]["DeadLetterQueueSourceArn"],
            format!("arn:aws:sqs:us-east-1:123456789012:{source}")
        );
        let sources = q.ok("ListDeadLetterSourceQueues", json!({}));
        assert_eq!(sources, json!({"queueUrls": [format!("http://host/123456789012/{source}")]}));

        // Without its target, a dead letter is delivered again.
        q.ok("DeleteQueue", json!({}));
        q.queue = source;
        q.sqs.advance(30_000);
        q.expect(1, "z");
    }
}

#[test]
fn a_receive_of_large_messages_leaves_the_rest_for_the_next() {
    for mut q in both() {
        "abcde".chars().for_each(|letter| q.send(&letter.to_string().repeat(1 << 20)));
        assert_eq!([(); 2].map(|()| q.receive_with(json!({"MaxNumberOfMessages": 10})).len()), [4, 1]);
    }
}

#[test]
fn a_new_retention_period_applies_to_queued_messages_and_keeps_their_timeouts() {
    for name in ["q", "q.fifo"] {
        let mut q = Fixture::new(name, json!({"MessageRetentionPeriod": "60", "VisibilityTimeout": "100"}));
        q.send("a b c");
        q.expect(1, "a");
        q.set("MessageRetentionPeriod", "1209600").unwrap();
        q.sqs.advance(65_000);
        q.expect(10, "b c");
        q.sqs.advance(35_000);
        q.expect(10, "a");
        q.send("d");
        q.set("MessageRetentionPeriod", "60").unwrap();
        assert_eq!(q.counts(), [1, 0, 0]);
    }
}

#[test]
fn a_dead_letter_waits_for_a_suspended_target_and_blocks_only_its_group() {
    for (mut q, target, others) in
        both().into_iter().zip(["dead", "dead.fifo"]).zip(["a2 b", "b"]).map(|((q, t), o)| (q, t, o))
    {
        q.create(target, json!({}));
        q.redrive(target, 1).unwrap();
        q.send("a1");
        q.expect(1, "a1");
        q.sqs.suspended.lock().extend(crate::sqs::name::Name::new(target));
        q.sqs.advance(30_000);
        q.send("a2 b");
        q.expect(10, others).iter().for_each(|message| drop(q.delete(message).unwrap()));
        assert_eq!((q.counts()[1], q.sqs.counts(target)), (1, [0, 0, 0]));
        q.sqs.suspended.lock().clear();
        q.sqs.advance(20_000);
        q.expect(10, if others == "b" { "a2" } else { "" });
        assert_eq!(q.sqs.counts(target), [1, 0, 0]);
    }
}

#[test]
fn a_count_that_takes_long_misses_no_message() {
    for mut q in both() {
        for id in 0..200 {
            q.ok("SendMessage", json!({"MessageBody": id.to_string(), "MessageGroupId": id.to_string()}));
        }
        q.expect(3, "0 1 2");
        q.sqs.step_ms = 1_000;
        assert_eq!(q.sqs.counts(q.queue), [197, 3, 0]);
    }
}

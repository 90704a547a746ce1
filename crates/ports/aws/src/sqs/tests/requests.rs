//! Parameters, digests and listings.

use drover_types::Interval;

use super::*;

#[test]
fn a_message_with_the_most_and_longest_attributes_has_the_right_digest() {
    let mut q = Fixture::new("q", json!({}));
    let values = [
        json!({"DataType": "String", "StringValue": "é😀".repeat(20_000)}),
        json!({"DataType": "Binary.gif", "BinaryValue": "AP8K"}),
        json!({"DataType": format!("Number.{}", "x".repeat(249)), "StringValue": "-1.50"}),
    ];
    let names = "zA_9a-Zb0B".chars().map(|letter| letter.to_string().repeat(256));
    let mut attributes = Value::from_iter(names.zip(values.into_iter().cycle()));
    // Computed with moto 5.2.7.
    let digest = "d5ae86cb0ed1df85018cc20b124bcd2e";
    let sent = q.ok("SendMessage", json!({"MessageBody": "m", "MessageAttributes": attributes}));
    assert_eq!(sent["MD5OfMessageAttributes"], digest);
    let mut receive =
        |name: &str| q.receive_with(json!({"MessageAttributeNames": [name], "VisibilityTimeout": 0})).remove(0);
    assert_eq!(receive("All")["MD5OfMessageAttributes"], digest);
    assert_eq!(receive(".*")["MessageAttributes"], attributes);
    assert_eq!(
        receive("A.*")["MD5OfMessageAttributes"],
        "cb9485876e48f4b4714bda0b90ddf0d4",
        "only the returned attributes count"
    );
    attributes["eleventh"] = json!({"DataType": "String", "StringValue": "v"});
    assert_refused(q.call("SendMessage", json!({"MessageBody": "m", "MessageAttributes": attributes})), "[11] exceeds");
}

#[test]
fn a_refused_request_says_why_and_changes_nothing() {
    let mut q = Fixture::new("q", json!({}));
    q.create("d.fifo", json!({}));
    q.create("closed", json!({"RedriveAllowPolicy": r#"{"redrivePermission":"denyAll"}"#}));
    let before = q.sqs.rows(Interval::all());
    for line in include_str!("refusals.txt").lines() {
        let (request, part) = line.split_once(" => ").unwrap();
        let (operation, body) = request.split_once(' ').unwrap();
        assert_refused(q.call(operation, serde_json::from_str(body).unwrap()), part);
    }
    for (target, part) in
        [("none", "does not exist"), ("q", "its own"), ("d.fifo", "same type"), ("closed", "excludes")]
    {
        assert_refused(q.redrive(target, 1), part);
    }
    assert_refused(q.set("RedrivePolicy", &"[".repeat(4000)), "not a valid JSON map");
    assert_refused(q.call("SendMessage", json!({"MessageBody": "x".repeat((1 << 20) + 1)})), "shorter than 1048576");
    let tags = Value::from_iter((0..51).map(|number| (number.to_string(), "")));
    assert_refused(q.call("CreateQueue", json!({"QueueName": "r", "tags": tags})), "Too many tags");
    assert_eq!(q.sqs.rows(Interval::all()), before);
}

#[test]
fn a_message_without_its_own_trace_header_gets_that_of_the_request() {
    let mut q = Fixture::new("q", json!({}));
    let own = json!({"AWSTraceHeader": {"DataType": "String", "StringValue": "own"}});
    let entries =
        json!([{"Id": "1", "MessageBody": "a"}, {"Id": "2", "MessageBody": "b", "MessageSystemAttributes": own}]);
    let sent = q.ok("SendMessageBatch", json!({"Entries": entries, "X-Amzn-Trace-Id": "shared"}));
    assert_eq!([0, 1].map(|at| sent["Successful"][at]["MD5OfMessageSystemAttributes"].is_null()), [true, false]);
    let messages = q.expect(2, "a b");
    assert_eq!([0, 1].map(|at| &messages[at]["Attributes"]["AWSTraceHeader"]), ["shared", "own"]);
}

#[test]
fn a_bad_entry_fails_alone() {
    let mut q = Fixture::new("q", json!({}));
    let entries = [("1", "a"), ("2", "\0"), ("3", "c")].map(|(id, body)| json!({"Id": id, "MessageBody": body}));
    let response = q.ok("SendMessageBatch", json!({"Entries": entries}));
    assert_eq!([&response["Successful"][1]["Id"], &response["Failed"][0]["Code"]], ["3", "InvalidMessageContents"]);
    let handle = &q.expect(10, "a c")[0]["ReceiptHandle"];
    let entries =
        json!([{"Id": "1", "ReceiptHandle": "x"}, {"Id": "2", "ReceiptHandle": handle, "VisibilityTimeout": 0}]);
    for (operation, counts) in [("ChangeMessageVisibilityBatch", [1, 1, 0]), ("DeleteMessageBatch", [0, 1, 0])] {
        assert_eq!(q.ok(operation, json!({"Entries": entries}))["Successful"], json!([{"Id": "2"}]));
        assert_eq!(q.counts(), counts);
    }
}

#[test]
fn tags_outlive_a_purge_but_not_their_queue() {
    let mut q = Fixture::new("q", json!({}));
    q.ok("TagQueue", json!({"Tags": {"a": "1", "b": "2"}}));
    q.ok("TagQueue", json!({"Tags": {"a": "3"}}));
    q.ok("UntagQueue", json!({"TagKeys": ["b", "c"]}));
    q.ok("PurgeQueue", json!({}));
    assert_eq!(q.ok("ListQueueTags", json!({})), json!({"Tags": {"a": "3"}}));
    q.ok("DeleteQueue", json!({}));
    q.create("q", json!({}));
    assert_eq!(q.ok("ListQueueTags", json!({})), json!({}));
}

#[test]
fn pages_list_each_queue_once_and_skip_the_rows_of_a_deleted_one() {
    let mut q = Fixture::new("q", json!({}));
    q.send("a b");
    q.ok("DeleteQueue", json!({}));
    let names = Vec::from_iter((10..90).map(|number| format!("q{number}")));
    names.iter().map(String::as_str).chain(["p", "r"]).for_each(|name| q.create(name, json!({})));
    let mut token = Value::Null;
    for names in names.chunks(40) {
        let mut page = q.ok("ListQueues", json!({"QueueNamePrefix": "q", "MaxResults": 40, "NextToken": token}));
        assert_eq!(
            page["QueueUrls"],
            Value::from_iter(names.iter().map(|name| format!("http://host/123456789012/{name}")))
        );
        token = page["NextToken"].take();
    }
    assert_eq!(token, Value::Null);
}

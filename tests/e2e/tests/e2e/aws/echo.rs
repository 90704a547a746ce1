//! The settings of tables and queues that are only reported.

use drover_client::NodeId;
use drover_testkit::Cluster;

use super::*;

const SETTING: &str = "aws.echo_protections";
const POLICY: &str = r#"{"Statement": []}"#;

fn table_with(name: &str, parameter: &str, value: Value) -> Value {
    let mut input = table(name, &[("id", "S")]);
    input[parameter] = value;
    input
}

/// The requests that switch each protection of the table and the queue `shop`.
fn switches(on: bool) -> [(&'static str, Value); 5] {
    let recovery = json!({"PointInTimeRecoveryEnabled": on});
    let attributes = |attributes: Value| ("SetQueueAttributes", json!({"QueueUrl": "shop", "Attributes": attributes}));
    [
        ("UpdateTable", json!({"TableName": "shop", "SSESpecification": {"Enabled": on}})),
        ("UpdateContinuousBackups", json!({"TableName": "shop", "PointInTimeRecoverySpecification": recovery})),
        (
            if on { "PutResourcePolicy" } else { "DeleteResourcePolicy" },
            json!({"ResourceArn": "shop", "Policy": POLICY}),
        ),
        attributes(json!({"Policy": if on { POLICY } else { "" }})),
        attributes(json!({"SqsManagedSseEnabled": on.to_string()})),
    ]
}

async fn call(client: &Client, (operation, input): (&str, Value)) -> Result<Value, drover_aws::client::Error> {
    if operation.contains("Queue") {
        client.sqs(operation, input).await
    } else {
        client.dynamodb(operation, input).await
    }
}

async fn switch(client: &Client, on: bool) {
    for request in switches(on) {
        call(client, request).await.unwrap();
    }
}

async fn describe(client: &Client) -> (Value, Value) {
    let mut queue = sqs(client, "GetQueueAttributes", json!({"QueueUrl": "shop", "AttributeNames": ["All"]})).await;
    (dynamodb(client, "DescribeTable", json!({"TableName": "shop"})).await["Table"].take(), queue["Attributes"].take())
}

/// Whether the node reports each of the [`switches`].
async fn reported(client: &Client) -> [bool; 5] {
    let (table, queue) = describe(client).await;
    let backups = dynamodb(client, "DescribeContinuousBackups", json!({"TableName": "shop"})).await;
    let policy = client.dynamodb("GetResourcePolicy", json!({"ResourceArn": "shop"})).await;
    [
        table["SSEDescription"]["Status"] == "ENABLED",
        backups.to_string().contains(r#""PointInTimeRecoveryStatus":"ENABLED""#),
        policy.is_ok_and(|reply| reply["Policy"] == POLICY),
        queue["Policy"] == POLICY,
        queue["SqsManagedSseEnabled"] == "true",
    ]
}

/// Creates `shop` with settings that protect nothing, and returns whether they are reported. Checks that every protection
/// is refused, and creates nothing.
async fn create_unprotected(client: &Client) -> [bool; 2] {
    create_table(client, table_with("shop", "TableClass", "STANDARD".into())).await;
    sqs(client, "CreateQueue", json!({"QueueName": "shop", "Attributes": {"KmsDataKeyReusePeriodSeconds": "60"}}))
        .await;
    let creations = [
        ("CreateTable", table_with("other", "SSESpecification", json!({"Enabled": true}))),
        ("CreateTable", table_with("other", "ResourcePolicy", POLICY.into())),
        ("CreateQueue", json!({"QueueName": "other", "Attributes": {"KmsMasterKeyId": "key"}})),
    ];
    for request in switches(true).into_iter().chain(creations) {
        let error = call(client, request).await.unwrap_err();
        assert!(!error.is_retryable() && error.to_string().contains(SETTING), "{error}");
    }
    assert_eq!(dynamodb(client, "ListTables", json!({})).await["TableNames"], json!(["shop"]));
    assert!(sqs(client, "ListQueues", json!({})).await["QueueUrls"][1].is_null());
    let (table, queue) = describe(client).await;
    [table["TableClassSummary"]["TableClass"] == "STANDARD", queue["KmsDataKeyReusePeriodSeconds"] == "60"]
}

#[tokio::test]
async fn only_a_node_with_the_setting_accepts_or_reports_a_protection() {
    let aws = Aws::start(Cluster::builder().nodes(2).data_groups(1).set_on(NodeId(2), SETTING, true)).await;
    let plain = aws.client(1);
    let echoing = aws.client(2);
    assert_eq!(create_unprotected(&plain).await, [true; 2]);
    switch(&echoing, true).await;
    sqs(&plain, "PurgeQueue", json!({"QueueUrl": "shop"})).await;
    assert_eq!((reported(&plain).await, reported(&echoing).await), ([false; 5], [true; 5]));

    let put = |policy: &str, revision: &Value| {
        ("PutResourcePolicy", json!({"ResourceArn": "shop", "Policy": policy, "ExpectedRevisionId": revision}))
    };
    let revision = &call(&echoing, put(POLICY, &Value::Null)).await.unwrap()["RevisionId"];
    call(&echoing, put("{}", revision)).await.unwrap();
    for (request, kind) in [
        (put("{}", revision), "PolicyNotFoundException"),
        (put("[]", &Value::Null), "ValidationException"),
        (put(&json!({"Id": "x".repeat(20 << 10)}).to_string(), &Value::Null), "ValidationException"),
        (("CreateQueue", json!({"QueueName": "shop", "Attributes": {"Policy": "{}"}})), "QueueNameExists"),
    ] {
        assert_eq!(call(&echoing, request).await.unwrap_err().kind(), Some(kind));
    }
    switch(&plain, false).await;
    assert_eq!(reported(&echoing).await, [false; 5]);

    sqs(&plain, "DeleteQueue", json!({"QueueUrl": "shop"})).await;
    sqs(&plain, "CreateQueue", json!({"QueueName": "shop"})).await;
    assert!(describe(&plain).await.1["KmsDataKeyReusePeriodSeconds"].is_null());
}

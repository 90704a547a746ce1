//! Runs every DynamoDB and SQS operation with each combination of grants, and without credentials.

use std::collections::BTreeSet;

use drover_aws::client::{Client as AwsClient, Service};
use drover_tls::Dialer;
use futures::{StreamExt, stream};
use serde_json::json;

use super::*;
use crate::aws::move_tasks::{arn, fill, link};
use crate::aws::{Aws, create_table, dynamodb, sqs, table};

/// Operations, the prefixes on which they are allowed, and the members of their input. `$N` is the table or queue, and
/// `$K` an item's key. The user may read the prefix `r`, write `w`, do both on `b`, and neither on `x`.
type Cases = &'static [(&'static str, &'static str, &'static str)];

const TABLES: Cases = &[
    ("ListTables DescribeEndpoints DescribeLimits", "xrwb", ""),
    ("DescribeTable DescribeTimeToLive DescribeContinuousBackups", "rwb", r#""TableName":"$N""#),
    ("DeleteTable", "wb", r#""TableName":"$N""#),
    (
        "CreateTable",
        "wb",
        r#""TableName":"$N-new","BillingMode":"PAY_PER_REQUEST",
           "KeySchema":[{"AttributeName":"k","KeyType":"HASH"}],
           "AttributeDefinitions":[{"AttributeName":"k","AttributeType":"S"}]"#,
    ),
    ("UpdateTable", "wb", r#""TableName":"$N","DeletionProtectionEnabled":true"#),
    ("UpdateTimeToLive", "wb", r#""TableName":"$N","TimeToLiveSpecification":{"Enabled":true,"AttributeName":"t"}"#),
    (
        "UpdateContinuousBackups",
        "wb",
        r#""TableName":"$N","PointInTimeRecoverySpecification":{"PointInTimeRecoveryEnabled":true}"#,
    ),
    ("PutResourcePolicy DeleteResourcePolicy", "wb", r#""ResourceArn":"$ARN","Policy":"{}""#),
    ("ListTagsOfResource GetResourcePolicy", "rwb", r#""ResourceArn":"$ARN""#),
    ("TagResource", "wb", r#""ResourceArn":"$ARN","Tags":[{"Key":"a","Value":"b"}]"#),
    ("UntagResource", "wb", r#""ResourceArn":"$ARN","TagKeys":["a"]"#),
    ("GetItem", "rb", r#""TableName":"$N","Key":$K"#),
    ("Scan", "rb", r#""TableName":"$ARN""#),
    ("Query", "rb", r#""TableName":"$N","KeyConditionExpression":"k=:k","ExpressionAttributeValues":{":k":{"S":"a"}}"#),
    ("PutItem", "wb", r#""TableName":"$N","Item":$K"#),
    ("PutItem", "b", r#""TableName":"$N","Item":$K,"ReturnValues":"ALL_OLD""#),
    ("UpdateItem", "b", r#""TableName":"$N","Key":$K"#),
    ("DeleteItem", "wb", r#""TableName":"$N","Key":$K"#),
    ("UpdateItem DeleteItem", "b", r#""TableName":"$N","Key":$K,"ConditionExpression":"attribute_exists(k)""#),
    ("PutItem DeleteItem", "b", r#""TableName":"$N","Item":$K,"Key":$K,"Expected":{"v":{"Exists":false}}"#),
    ("BatchGetItem", "rb", r#""RequestItems":{"b-own":{"Keys":[$K]},"$N":{"Keys":[$K]}}"#),
    (
        "BatchWriteItem",
        "wb",
        r#""RequestItems":{"b-own":[{"PutRequest":{"Item":$K}}],"$N":[{"DeleteRequest":{"Key":$K}}]}"#,
    ),
    ("TransactGetItems", "rb", r#""TransactItems":[{"Get":{"TableName":"$N","Key":$K}}]"#),
    ("TransactWriteItems", "wb", r#""ClientRequestToken":"$N","TransactItems":[{"Put":{"TableName":"$N","Item":$K}}]"#),
    (
        "TransactWriteItems",
        "rb",
        r#""ClientRequestToken":"$N","TransactItems":[
           {"ConditionCheck":{"TableName":"$N","Key":$K,"ConditionExpression":"attribute_exists(k)"}},
           {"Put":{"TableName":"b-own","Item":$K}}]"#,
    ),
];

const QUEUES: Cases = &[
    ("ListQueues", "xrwb", ""),
    ("GetQueueUrl", "rwb", r#""QueueName":"$N""#),
    ("CreateQueue", "wb", r#""QueueName":"$N-new""#),
    ("DeleteQueue PurgeQueue", "wb", r#""QueueUrl":"$URL""#),
    ("GetQueueAttributes ListQueueTags ListDeadLetterSourceQueues", "rb", r#""QueueUrl":"$URL""#),
    ("SetQueueAttributes", "wb", r#""QueueUrl":"$URL","Attributes":{"DelaySeconds":"1"}"#),
    // Dead letters are writes to their queue.
    (
        "CreateQueue",
        "wb",
        r#""QueueName":"b-$N",
           "Attributes":{"RedrivePolicy":"{\"deadLetterTargetArn\":\"$ARN\",\"maxReceiveCount\":1}"}"#,
    ),
    ("StartMessageMoveTask", "b", r#""SourceArn":"$ARN""#),
    ("StartMessageMoveTask", "wb", r#""SourceArn":"arn:aws:sqs:r:1:b-of-$FIRST","DestinationArn":"$ARN""#),
    ("ListMessageMoveTasks", "rb", r#""SourceArn":"$ARN""#),
    ("CancelMessageMoveTask", "b", r#""TaskHandle":"$R:$N""#),
    ("TagQueue", "wb", r#""QueueUrl":"$URL","Tags":{"a":"b"}"#),
    ("UntagQueue", "wb", r#""QueueUrl":"$URL","TagKeys":["a"]"#),
    ("SendMessage", "wb", r#""QueueUrl":"$URL","MessageBody":"m""#),
    ("SendMessageBatch", "wb", r#""QueueUrl":"$URL","Entries":[{"Id":"a","MessageBody":"m"}]"#),
    ("ReceiveMessage", "b", r#""QueueUrl":"$URL""#),
    ("DeleteMessage ChangeMessageVisibility", "b", r#""QueueUrl":"$URL","ReceiptHandle":"$R","VisibilityTimeout":1"#),
    (
        "DeleteMessageBatch ChangeMessageVisibilityBatch",
        "b",
        r#""QueueUrl":"$URL","Entries":[{"Id":"a","ReceiptHandle":"$R","VisibilityTimeout":1}]"#,
    ),
];

struct Walk {
    aws: Aws,
    root: AwsClient,
    user: AwsClient,
    anonymous: AwsClient,
}

impl Walk {
    async fn start() -> Self {
        let aws =
            Aws::start(Cluster::builder().nodes(1).data_groups(1).with_tls().set("aws.echo_protections", true)).await;
        let native = as_user(&aws.cluster, 1, "root").await;
        let mut grants = read_write("").to_vec();
        for keyspace in ["dynamodb", "sqs"] {
            grants.extend(["r", "b", "exact\0"].map(|prefix| Grant::ReadIn(keyspace.into(), prefix.into())));
            grants.extend(["w", "b"].map(|prefix| Grant::WriteIn(keyspace.into(), prefix.into())));
        }
        create(&native, "app", &grants).await;
        let anonymous = AwsClient::new(aws.cluster.certs().dialer(None), &aws.address(1));
        let user = anonymous.clone().with_token(&native.create_token("app", DAY).await.unwrap().token);
        Self { root: aws.client(1), aws, user, anonymous }
    }

    /// Creates a table with an item, or a queue with a message in flight. Returns the message's receipt.
    async fn create(&self, service: Service, name: &str) -> String {
        if service == Service::DynamoDb {
            let mut input = table(name, &[("k", "S")]);
            input["ResourcePolicy"] = "{}".into();
            create_table(&self.root, input).await;
            dynamodb(&self.root, "PutItem", json!({"TableName": name, "Item": {"k": {"S": "a"}}})).await;
            return String::new();
        }
        let queue = &sqs(&self.root, "CreateQueue", json!({"QueueName": name})).await["QueueUrl"];
        sqs(&self.root, "SendMessage", json!({"QueueUrl": queue, "MessageBody": "m"})).await;
        let reply = sqs(&self.root, "ReceiveMessage", json!({"QueueUrl": queue, "VisibilityTimeout": 600})).await;
        reply["Messages"][0]["ReceiptHandle"].as_str().unwrap().to_owned()
    }

    /// Creates `name` and `b-of-name` as each other's dead-letter queues. Returns the id of a slow task, if it `starts` one.
    async fn create_pair(&self, name: &str, starts: bool) -> String {
        let other = format!("b-of-{name}");
        link(&self.root, &other, name).await;
        link(&self.root, name, &other).await;
        if !starts {
            return String::new();
        }
        fill(&self.root, name, 200, 10).await;
        let input = json!({"SourceArn": arn(name), "DestinationArn": arn(&other), "MaxNumberOfMessagesPerSecond": 1});
        sqs(&self.root, "StartMessageMoveTask", input).await["TaskHandle"]
            .as_str()
            .unwrap()
            .replace(&format!(":{name}"), "")
    }

    async fn check(&self, service: Service, operation: &str, members: &str, name: &str, is_allowed: bool) {
        let (arn, denied, unauthenticated) = match service {
            Service::Sqs => ("arn:aws:sqs:us-east-1:123456789012:$N", "AccessDenied", "InvalidClientTokenId"),
            _ => (
                "arn:aws:dynamodb:us-east-1:123456789012:table/$N",
                "AccessDeniedException",
                "UnrecognizedClientException",
            ),
        };
        let receipt = match operation.strip_suffix("MessageMoveTask") {
            Some(verb) => self.create_pair(name, verb == "Cancel" && is_allowed).await,
            None => self.create(service, name).await,
        };
        let members = members.replace("$FIRST", name);
        let call = async |client: &AwsClient, name: &str| {
            let url = "https://localhost/123456789012/$N";
            let key = r#"{"k":{"S":"a"}}"#;
            let values = [("$ARN", arn), ("$URL", url), ("$K", key), ("$N", name), ("$R", &receipt)];
            let body = values.iter().fold(format!("{{{members}}}"), |body, (from, to)| body.replace(from, to));
            client.call(service, operation, body.into()).await
        };
        let case = format!("{operation} on {name} with {members}");
        assert_eq!(call(&self.anonymous, name).await.expect_err(&case).kind(), Some(unauthenticated), "{case}");
        if is_allowed {
            let reply = call(&self.user, name).await.expect(&case);
            return assert!(reply["Failed"][0].is_null(), "{case}: {reply}");
        }
        // A denial must not show whether the name exists.
        for name in [name, &format!("{name}-missing")] {
            let error = call(&self.user, name).await.expect_err(&case);
            assert!(error.kind() == Some(denied) && error.to_string().contains(name), "{case}: {error}");
        }
    }

    async fn run(&self, service: Service, cases: Cases, supported: Vec<&str>) {
        let cases = cases
            .iter()
            .flat_map(|&(names, allowed, members)| names.split(' ').map(move |name| (name, allowed, members)));
        assert_eq!(cases.clone().map(|case| case.0).collect::<BTreeSet<_>>(), BTreeSet::from_iter(supported));
        let all = cases.flat_map(|case| ['x', 'r', 'w', 'b'].map(|prefix| (case, prefix))).enumerate();
        // A denial waits for a newer policy, so the cases run side by side.
        let checks = all.map(|(id, ((operation, allowed, members), prefix))| async move {
            self.check(service, operation, members, &format!("{prefix}-{id}"), allowed.contains(prefix)).await;
        });
        stream::iter(checks).buffer_unordered(32).collect::<()>().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_needs_credentials_and_exactly_its_grants() {
    let walk = Walk::start().await;
    walk.create(Service::DynamoDb, "b-own").await;
    tokio::join!(
        walk.run(Service::DynamoDb, TABLES, drover_aws::dynamodb::api().operations),
        walk.run(Service::Sqs, QUEUES, drover_aws::sqs::api().operations),
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_show_only_granted_names_and_each_request_needs_a_current_token_over_tls() {
    let walk = Walk::start().await;
    for name in ["exact", "exactly", "other", "written"] {
        tokio::join!(walk.create(Service::DynamoDb, name), walk.create(Service::Sqs, name));
    }
    let names = ["exact", "written"];
    let address = walk.aws.address(1);
    assert_eq!(dynamodb(&walk.user, "ListTables", json!({})).await["TableNames"], json!(names));
    for (name, count) in names.into_iter().zip([1, 0]) {
        let reply = dynamodb(&walk.user, "DescribeTable", json!({"TableName": name})).await;
        assert_eq!(reply["Table"]["ItemCount"], count, "only a reader may learn the size");
    }
    let urls = names.map(|name| format!("https://{address}/123456789012/{name}"));
    assert_eq!(sqs(&walk.user, "ListQueues", json!({})).await["QueueUrls"], json!(urls));

    let native = as_user(&walk.aws.cluster, 1, "root").await;
    let token = native.create_token("app", DAY).await.unwrap();
    let list = async |client: &AwsClient, token: &str| {
        client.clone().with_token(token).dynamodb("ListTables", json!({})).await
    };
    let error = list(&AwsClient::new(Dialer::default(), &address), &token.token).await.unwrap_err();
    assert!(!error.is_retryable() && error.to_string().contains("https://"), "{error}");
    list(&walk.anonymous, &token.token).await.unwrap();
    native.revoke_token(&token.id).await.unwrap();
    // A node that knows this token knows the earlier revocation.
    list(&walk.anonymous, &native.create_token("app", DAY).await.unwrap().token).await.unwrap();
    for (client, token) in [(&walk.anonymous, token.token.as_str()), (&walk.root, "malformed")] {
        assert!(list(client, token).await.unwrap_err().to_string().contains("AWS_SESSION_TOKEN"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_needs_no_grant_on_the_dead_letter_queue_and_a_producer_cannot_name_one() {
    let walk = Walk::start().await;
    for name in ["both", "written", "other"] {
        sqs(&walk.root, "CreateQueue", json!({"QueueName": name})).await;
    }
    let redrive = |source: &str, target: &str| {
        let policy = json!({"deadLetterTargetArn": format!("arn:aws:sqs:r:1:{target}"), "maxReceiveCount": 1});
        json!({"QueueUrl": source, "Attributes": {"RedrivePolicy": policy.to_string()}})
    };
    let error = walk.user.sqs("SetQueueAttributes", redrive("written", "both")).await.unwrap_err();
    assert!(error.to_string().contains("queue written and its dead-letter queue both"), "{error}");

    sqs(&walk.root, "SetQueueAttributes", redrive("both", "other")).await;
    sqs(&walk.user, "SendMessage", json!({"QueueUrl": "both", "MessageBody": "m"})).await;
    for (client, queue, body) in
        [(&walk.user, "both", Some("m")), (&walk.user, "both", None), (&walk.root, "other", Some("m"))]
    {
        let reply = sqs(client, "ReceiveMessage", json!({"QueueUrl": queue, "VisibilityTimeout": 0})).await;
        assert_eq!(reply["Messages"][0]["Body"].as_str(), body);
    }

    // Returning dead letters is a write to their origins, whose names stay hidden.
    link(&walk.root, "secret", "both").await;
    let error = walk.user.sqs("StartMessageMoveTask", json!({"SourceArn": arn("both")})).await.unwrap_err();
    assert!(error.kind() == Some("AccessDenied") && !error.to_string().contains("secret"), "{error}");
}

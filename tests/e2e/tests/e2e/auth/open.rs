//! A cluster without certificates admits callers without credentials, and checks those that present some.

use drover_aws::client::Client as AwsClient;
use drover_etcdtypes::pb;
use drover_tls::Dialer;
use serde_json::json;

use super::*;
use crate::aws::Aws;
use crate::etcd::{Etcd, put, range};
use crate::redis::{Redis, text};
use crate::s3::{Client as Http, S3};

#[tokio::test(flavor = "multi_thread")]
async fn every_port_enforces_the_credentials_that_it_gets() {
    let aws = Aws::of(S3::start(Cluster::builder().nodes(1).data_groups(1).etcd().redis().aws()).await.cluster);
    aws.wait_serving().await;
    let etcd = Etcd::of(aws.cluster);
    etcd.wait_serving().await;
    let redis = Redis::of(etcd.cluster);
    redis.wait_serving().await;
    let cluster = &redis.cluster;
    let node = redis.cluster.node(NodeId(1));
    let anyone = cluster.client().await.unwrap().with_deadline(TIMEOUT);
    create(&anyone, "reader", &[Grant::ReadIn("*".into(), "".into())]).await;
    anyone.create_user("gone", &["admin"]).await.unwrap();
    let gone = anyone.create_token("gone", DAY).await.unwrap().token;
    anyone.delete_user("gone").await.unwrap();
    let token = anyone.create_token("reader", DAY).await.unwrap().token;

    let refused = crate::cli::Cli::of(cluster).run("access-key create reader").await;
    assert!(refused.err.contains("--certs-dir and --tls-stage accept"), "{}", refused.err);

    let native = async |token: &str| connect(cluster, 1, Client::builder().token(token)).await;
    let reader = native(&token).await.unwrap();
    assert_eq!([outcome(reader.get("k").await), outcome(reader.put("k", "v").await)], ["OK", "PERMISSION_DENIED"]);
    assert_eq!([outcome(native(&gone).await), outcome(native("any").await)], ["UNAUTHENTICATED"; 2]);
    anyone.put("k", "v").await.unwrap();

    let http = Http::new(Dialer::default(), &node.admin_address());
    for (token, method, status) in [(&token, "GET", 200), (&token, "PUT", 403), (&gone, "GET", 401)] {
        let reply = http.send(method, "/v1/kv?key=k", &[("authorization", &format!("Bearer {token}"))], "").await;
        assert_eq!(reply.status, status, "{reply:?}");
    }

    let mut client = redis.client(1).await;
    for (command, expected) in [
        ("AUTH default any", "OK"),
        ("AUTH default drover_test", "OK"),
        ("AUTH any", "without any password configured"),
        ("AUTH reader any", "WRONGPASS"),
        (&format!("AUTH {gone}"), "WRONGPASS"),
        (&format!("AUTH {token}"), "OK"),
        ("EXISTS k", "0"),
        ("SET k v", "NOPERM"),
    ] {
        let reply = text(&mut client, command).await;
        assert!(reply.contains(expected), "{command}: {reply}");
    }

    let etcd = crate::etcd::dial(&Dialer::default(), &node.etcd_address());
    let log_in = |name: &str, password: &str| {
        etcd.call(pb::AuthenticateRequest { name: name.into(), password: password.into() })
    };
    assert!(log_in("root", "any").await.unwrap_err().message().contains("authentication is not enabled"));
    assert!(log_in("gone", &gone).await.unwrap_err().message().contains("authentication failed"));
    let reader = etcd.clone().with_metadata("token", log_in("reader", &token).await.unwrap().token.parse().unwrap());
    reader.call(range("k")).await.unwrap();
    assert_eq!(reader.call(put("k", "v")).await.unwrap_err().code(), tonic::Code::PermissionDenied);

    for (token, expected) in [("any", None), (&*token, Some("AccessDenied")), (&*gone, Some("InvalidClientTokenId"))] {
        let sqs = AwsClient::new(Dialer::default(), &node.aws_address()).with_token(token);
        let created = sqs.sqs("CreateQueue", json!({"QueueName": "jobs"})).await;
        assert_eq!(created.as_ref().err().and_then(|error| error.kind()), expected, "{created:?}");
    }

    let s3 = Http::new(Dialer::default(), &node.s3_address());
    s3.put("/shop", "").await;
    s3.put("/shop/a", "paid").await;
    let now = humantime::format_rfc3339_seconds(std::time::SystemTime::now()).to_string().replace(['-', ':'], "");
    let link =
        format!("/shop/a?X-Amz-Algorithm=AWS4-HMAC-SHA256&X-Amz-Credential=any&X-Amz-Date={now}&X-Amz-Expires=3600");
    let old_link = "/shop/a?AWSAccessKeyId=any&Expires=9999999999&Signature=AAAA";
    for (url, code) in [
        (link.clone(), ""),
        (link.replace(&now, "20200101T000000Z"), "AccessDenied"),
        (format!("{link}&X-Amz-Security-Token=any"), ""),
        (format!("{link}&X-Amz-Security-Token={token}"), "InvalidToken"),
        (old_link.to_owned(), ""),
        (old_link.replace("/a?", "?"), ""),
        (old_link.replace("9999999999", "1"), "AccessDenied"),
        (old_link.replace("=any", "=DRVK0123456789abcdef"), "InvalidAccessKeyId"),
        (old_link.replace("=any", &format!("={token}")), "InvalidAccessKeyId"),
        (old_link.replace("=any", "=drover_test"), ""),
    ] {
        let reply = s3.send("GET", &url, &[], "").await;
        assert_eq!((reply.code(), reply.status == 200), (code, code.is_empty()), "{url}");
    }
}

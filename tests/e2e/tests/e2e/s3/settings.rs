//! A bucket's tags, CORS rules, public access block and ownership controls.

use drover_testkit::Cluster;

use super::storage::open;
use super::{Client, Reply, S3};

const TAG: &str = "<Tag><Key>a</Key><Value>&lt;</Value></Tag>";
const RULES: &str = "<CORSRule><ID>app</ID><AllowedOrigin>https://*.app.test</AllowedOrigin>\
    <AllowedMethod>GET</AllowedMethod><AllowedMethod>PUT</AllowedMethod><AllowedHeader>X-Amz-*</AllowedHeader>\
    <ExposeHeader>ETag</ExposeHeader><MaxAgeSeconds>0</MaxAgeSeconds></CORSRule>\
    <CORSRule><AllowedOrigin>*</AllowedOrigin><AllowedMethod>HEAD</AllowedMethod></CORSRule>";
/// Each setting's URL, and the root and content of its XML.
const SETTINGS: [[&str; 3]; 4] = [
    ["/box?tagging", "Tagging", "<TagSet><Tag><Key>b</Key><Value></Value></Tag></TagSet>"],
    ["/box?cors", "CORSConfiguration", RULES],
    ["/box?publicAccessBlock", "PublicAccessBlockConfiguration", "<BlockPublicAcls>false</BlockPublicAcls>"],
    [
        "/box?ownershipControls",
        "OwnershipControls",
        "<Rule><ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule>",
    ],
];

async fn put(client: &Client, [url, root, content]: [&str; 3]) -> Reply {
    client.send("PUT", url, &[], format!("<{root}>{content}</{root}>")).await
}

async fn create_tagged(client: &Client, url: &str) -> Reply {
    put(client, [url, "CreateBucketConfiguration", &format!("<Tags>{TAG}</Tags>")]).await
}

pub(super) async fn put_all(client: &Client) {
    for setting in SETTINGS {
        assert_eq!(put(client, setting).await.text(), "");
    }
}

pub(super) async fn assert_all(client: &Client) {
    for [url, _, content] in SETTINGS {
        assert!(client.get(url).await.text().contains(content), "{url}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_are_validated_apply_to_pages_and_go_with_their_bucket() {
    let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let client = &open(&s3).await;
    put_all(client).await;
    let many_tags = String::from_iter((0..50).map(|n| TAG.replace(">a<", &format!(">{n}<")))) + "<Tag>";
    for (index, from, to, code) in [
        (0, "<Tag>", many_tags.as_str(), "InvalidTag"),
        (1, RULES, "", "MalformedXML"),
        (1, RULES, &RULES.repeat(51), "MalformedXML"),
        (1, "PUT", "PATCH", "InvalidRequest"),
        (1, "*.app", "*.*", "InvalidRequest"),
        (1, "ETag", "a&#xa;b", "InvalidRequest"),
        (1, ">0<", ">-1<", "MalformedXML"),
        (1, "<AllowedOrigin>*</AllowedOrigin>", "", "MalformedXML"),
        (2, "false", "no", "MalformedXML"),
        (3, "BucketOwnerEnforced", "ObjectWriter", "NotImplemented"),
    ] {
        let [url, root, content] = SETTINGS[index];
        assert_eq!(put(client, [url, root, &content.replace(from, to)]).await.code(), code, "{to:.99}");
    }
    client.put("/box", "").await;
    assert_eq!(create_tagged(client, "/box").await.code(), "BucketAlreadyOwnedByYou");
    assert_all(client).await;
    only_a_rule_gives_cors_headers(&s3).await;

    for [url, ..] in SETTINGS {
        client.ok("DELETE", url, &[], "").await;
        assert_eq!(client.send("GET", url, &[], "").await.status, 404, "{url}");
    }
    put_all(client).await;
    client.ok("DELETE", "/box", &[], "").await;
    assert_eq!(put(client, SETTINGS[1]).await.code(), "NoSuchBucket");
    assert_eq!(create_tagged(client, "/box").await.status, 200);
    assert_eq!(client.get("/box?tagging").await.all("TagSet"), [TAG]);
    assert_eq!(client.send("GET", "/box?cors", &[], "").await.code(), "NoSuchCORSConfiguration");
    assert_eq!(client.get("/box?publicAccessBlock").await.all("BlockPublicAcls"), ["true"]);
}

async fn only_a_rule_gives_cors_headers(s3: &S3) {
    let anonymous = Client::new(s3.cluster.certs().dialer(None), &s3.address(1));
    let own = "https://a.app.test";
    let has_cors = |reply: &Reply| reply.headers.keys().any(|name| name.as_str().starts_with("access-control-"));
    for (url, origin, method, names, allowed) in [
        ("/box/k?uploadId=1", own, "PUT", "x-amz-acl, x-amz-date", own),
        ("/box", "null", "HEAD", "", "*"),
        ("/box/k", own, "PUT", "x-amz-acl,range", ""),
        ("/box/k", own, "DELETE", "", ""),
        ("/box/k", "https://app.test", "GET", "", ""),
        ("/box/k", "https://a.app.test.other.test", "GET", "", ""),
        ("/absent/k", own, "GET", "", ""),
    ] {
        let headers =
            [("origin", origin), ("access-control-request-method", method), ("access-control-request-headers", names)];
        let reply = anonymous.send("OPTIONS", url, &headers, "").await;
        assert_eq!(reply.header("access-control-allow-origin"), allowed, "{headers:?}");
        assert_eq!(
            (reply.code(), has_cors(&reply)),
            if allowed.is_empty() { ("AccessForbidden", false) } else { ("", true) }
        );
    }
    // A rule does not let a page use root's certificate.
    for origin in [own, "https://other.test"] {
        let reply = s3.client(1).send("PUT", "/box/k", &[("origin", origin)], "").await;
        assert_eq!((reply.code(), has_cors(&reply)), ("AccessDenied", origin == own));
        assert!(reply.header("vary").starts_with("Origin"));
    }
}

//! Runs every S3 operation with each combination of grants, and without credentials.

use std::collections::BTreeSet;

use drover_tls::Dialer;
use futures::{StreamExt, stream};

use super::*;
use crate::s3::{Client as S3Client, S3, completion};

/// An operation, the buckets in which it is allowed, its method and URL, and any header or body. The user may read the
/// buckets that start with `r`, write `w`, do both in `b`, and neither in `x`. `$B` is the bucket, `$O` an object in it,
/// and `$U` an upload.
const CASES: &str = "\
    ListBuckets xrwb GET /
    CreateBucket wb PUT $B-new
    DeleteBucket wb DELETE $B-absent
    HeadBucket rwb HEAD $B
    ListObjects rb GET $B
    ListObjectsV2 rb GET $B?list-type=2
    ListObjectVersions rb GET $B?versions
    ListMultipartUploads rb GET $B?uploads
    GetObject rb GET $O
    HeadObject rb HEAD $O
    PutObject wb PUT $O
    PutObject wb PUT $O if-match:*
    PutObject b PUT $O if-match:guess
    PutObject b PUT $O if-none-match:guess
    CopyObject wb PUT $O x-amz-copy-source:b-box/own
    CopyObject rb PUT /b-box/copy x-amz-copy-source:$O
    DeleteObject wb DELETE $O
    DeleteObject wb DELETE $O if-match:*
    DeleteObject b DELETE $O if-match:guess
    DeleteObjects b POST $B?delete <Delete><Object><Key>k</Key><ETag>guess</ETag></Object></Delete>
    DeleteObjects wb POST $B?delete <Delete><Object><Key>k</Key></Object></Delete>
    GetObjectTagging rb GET $O?tagging
    PutObjectTagging wb PUT $O?tagging <Tagging><TagSet/></Tagging>
    DeleteObjectTagging wb DELETE $O?tagging
    CreateMultipartUpload wb POST $O?uploads
    UploadPart wb PUT $U&partNumber=1
    UploadPartCopy wb PUT $U&partNumber=1 x-amz-copy-source:b-box/own
    UploadPartCopy - PUT $U&partNumber=1 x-amz-copy-source:shared/other
    ListParts rwb GET $U
    CompleteMultipartUpload wb POST $U $PARTS
    AbortMultipartUpload wb DELETE $U
    GetObjectAcl rb GET $O?acl
    PutObjectAcl rb PUT $O?acl x-amz-acl:private
    GetObjectRetention rb GET $O?retention
    GetObjectLegalHold rb GET $O?legal-hold
    PutBucketAcl rwb PUT $B?acl x-amz-acl:private
    GetBucketAcl rwb GET $B?acl
    GetBucketLocation rwb GET $B?location
    GetBucketVersioning rwb GET $B?versioning
    GetBucketLogging rwb GET $B?logging
    GetBucketAccelerateConfiguration rwb GET $B?accelerate
    GetBucketNotificationConfiguration rwb GET $B?notification
    GetBucketRequestPayment rwb GET $B?requestPayment
    GetBucketPolicy rwb GET $B?policy
    GetBucketPolicyStatus rwb GET $B?policyStatus
    GetBucketTagging rwb GET $B?tagging
    GetBucketCors rwb GET $B?cors
    PutBucketTagging wb PUT $B?tagging <Tagging><TagSet/></Tagging>
    PutBucketCors wb PUT $B-absent?cors <CORSConfiguration><CORSRule><AllowedOrigin>*</AllowedOrigin>\
        <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>
    PutPublicAccessBlock wb PUT $B-absent?publicAccessBlock <PublicAccessBlockConfiguration/>
    PutBucketOwnershipControls wb PUT $B?ownershipControls <OwnershipControls><Rule>\
        <ObjectOwnership>BucketOwnerEnforced</ObjectOwnership></Rule></OwnershipControls>
    PutBucketLifecycleConfiguration wb PUT $B-absent?lifecycle <LifecycleConfiguration><Rule><Filter/>\
        <Status>Enabled</Status><AbortIncompleteMultipartUpload><DaysAfterInitiation>1</DaysAfterInitiation>\
        </AbortIncompleteMultipartUpload></Rule></LifecycleConfiguration>
    DeleteBucketLifecycle wb DELETE $B?lifecycle
    DeleteBucketTagging wb DELETE $B?tagging
    DeleteBucketCors wb DELETE $B?cors
    DeletePublicAccessBlock wb DELETE $B-absent?publicAccessBlock
    DeleteBucketOwnershipControls wb DELETE $B-absent?ownershipControls
    GetBucketWebsite rwb GET $B?website
    GetBucketLifecycleConfiguration rwb GET $B?lifecycle
    GetBucketEncryption rwb GET $B?encryption
    GetBucketReplication rwb GET $B?replication
    GetBucketOwnershipControls rwb GET $B?ownershipControls
    GetObjectLockConfiguration rwb GET $B?object-lock
    GetPublicAccessBlock rwb GET $B?publicAccessBlock";

struct Walk {
    root: S3Client,
    user: S3Client,
    anonymous: S3Client,
}

impl Walk {
    async fn check(&self, id: usize, case: &str, prefix: char) {
        let bucket = format!("/{prefix}-box");
        let object = format!("/{prefix}-box/{id}");
        let mut case = case.trim().replace("$B", &bucket).replace("$O", &object);
        if case.contains(&object) {
            self.root.put(&object, "data").await;
        }
        if case.contains("$U") {
            let upload = self.root.start_upload(&object, &[]).await;
            let part = self.root.put(&format!("{upload}&partNumber=1"), "data").await;
            case = case.replace("$U", &upload).replace("$PARTS", &completion(&[part]));
        }
        let call = async |client: &S3Client, case: &str| {
            let words: Vec<_> = case.split(' ').chain([""]).collect();
            let header = words[4].split_once(':');
            let reply = client.send(words[2], words[3], header.as_slice(), header.map_or(words[4], |_| "")).await;
            // A batch reports a denial for each key.
            if reply.code() == "AccessDenied" { 403 } else { reply.status }
        };
        assert_eq!(call(&self.anonymous, &case).await, 403, "{case}");
        let status = call(&self.user, &case).await;
        if case.split(' ').nth(1).unwrap().contains(prefix) {
            return assert!(
                status < 300 || (status < 500 && status == call(&self.root, &case).await),
                "{case}: {status}"
            );
        }
        // A denial must not show whether the name exists. Any grant in a bucket shows that the bucket does.
        let name = if prefix == 'x' { bucket } else { object };
        let absent = case.replace(&name, &format!("{name}-absent"));
        assert_eq!([status, call(&self.user, &absent).await], [403; 2], "{case}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn every_operation_needs_credentials_and_exactly_its_grants() {
    let names: BTreeSet<_> = CASES.lines().filter_map(|case| case.split_whitespace().next()).collect();
    assert_eq!(names, drover_s3::operations().collect());
    let s3 = S3::start(Cluster::builder().nodes(1).data_groups(1).with_tls()).await;
    let mut grants = read_write("").to_vec();
    grants.extend(["r", "b", "shared/app/"].map(|prefix| Grant::ReadIn("s3".into(), prefix.into())));
    grants.extend(["w", "b"].map(|prefix| Grant::WriteIn("s3".into(), prefix.into())));
    create(&as_user(&s3.cluster, 1, "root").await, "app", &grants).await;
    let client = |user| S3Client::new(s3.cluster.certs().dialer(user), &s3.address(1));
    let walk = Walk { root: s3.client(1), user: client(Some("app")), anonymous: client(None) };
    for url in ["/x-box", "/r-box", "/w-box", "/b-box", "/b-box/own", "/shared", "/shared/app/a", "/shared/other"] {
        walk.root.put(url, "").await;
    }
    assert_eq!(walk.user.get("/").await.all("Name"), ["b-box", "r-box", "shared", "w-box"]);
    assert_eq!(walk.user.get("/shared").await.all("Key"), ["app/a"]);
    assert_eq!(walk.user.send("GET", "/shared?prefix=other", &[], "").await.status, 403);
    assert_eq!(
        walk.root.send("GET", "/", &[("origin", "null")], "").await.status,
        403,
        "a page borrows no certificate"
    );
    let guess = walk.user.send("PUT", "/w-box/k", &[("if-match", "guess")], "").await;
    assert!(guess.status == 403 && guess.text().contains("needs the read grant"), "{guess:?}");
    let plaintext = S3Client::new(Dialer::default(), &s3.address(1)).send("GET", "/", &[], "").await;
    assert!(plaintext.status == 400 && plaintext.text().contains("https://"), "{plaintext:?}");

    // A denial waits for a newer policy, so the cases run side by side.
    let all = CASES.lines().flat_map(|case| ['x', 'r', 'w', 'b'].map(|prefix| (case, prefix))).enumerate();
    stream::iter(all).for_each_concurrent(16, |(id, (case, prefix))| walk.check(id, case, prefix)).await;
}

//! The table of operations. The first row that matches a request serves it.

use futures::TryFutureExt;
use futures::future::BoxFuture;

use super::absent::{self, Answer};
use super::settings::{self, Setting};
use super::{Call, buckets, copy, delete, listing, multipart, objects};
use crate::error::{Error, Result};
use crate::wire::head::{COPY_SOURCE, RequestHead};
use crate::wire::reply::Reply;
use crate::wire::{link, query};

#[derive(PartialEq)]
enum Target {
    Service,
    Bucket,
    Object,
}

pub(crate) struct Operation {
    pub name: &'static str,
    method: &'static str,
    target: Target,
    /// The query parameters that a request must have to match. [`COPY_SOURCE`] may be a header instead.
    selectors: &'static [&'static str],
    /// Whether it is a write that evaluates `If-Match` and `If-None-Match`.
    pub takes_conditions: bool,
    function: for<'a> fn(Call<'a>) -> BoxFuture<'a, Result<Reply>>,
}

macro_rules! table {
    ($($name:ident: $method:ident $target:ident $selectors:tt $($if:ident)? => $function:path $(, $argument:expr)?;)+) => {
        static TABLE: &[Operation] = &[$(Operation {
            name: stringify!($name),
            method: stringify!($method),
            target: Target::$target,
            selectors: &$selectors,
            takes_conditions: !stringify!($($if)?).is_empty(),
            function: |call| Box::pin($function(call $(, $argument)?)),
        }),+];
    };
}

table! {
    ListParts: GET Object ["uploadId"] => multipart::list_parts;
    GetObjectTagging: GET Object ["tagging"] => objects::get_tags;
    GetObjectAcl: GET Object ["acl"] => absent::read, Answer::Acl;
    GetObjectRetention: GET Object ["retention"] => absent::read, Answer::NoObjectLock;
    GetObjectLegalHold: GET Object ["legal-hold"] => absent::read, Answer::NoObjectLock;
    GetObject: GET Object [] => objects::get;
    HeadObject: HEAD Object [] => objects::get;
    UploadPartCopy: PUT Object ["uploadId", "partNumber", COPY_SOURCE] => copy::part;
    UploadPart: PUT Object ["uploadId", "partNumber"] => multipart::put_part;
    PutObjectTagging: PUT Object ["tagging"] => objects::put_tags;
    PutObjectAcl: PUT Object ["acl"] => absent::keep_private;
    CopyObject: PUT Object [COPY_SOURCE] conditional => copy::object;
    PutObject: PUT Object [] conditional => objects::put;
    CreateMultipartUpload: POST Object ["uploads"] => multipart::create;
    CompleteMultipartUpload: POST Object ["uploadId"] conditional => multipart::complete;
    AbortMultipartUpload: DELETE Object ["uploadId"] => multipart::abort;
    DeleteObjectTagging: DELETE Object ["tagging"] => objects::delete_tags;
    DeleteObject: DELETE Object [] conditional => delete::one;

    GetBucketTagging: GET Bucket ["tagging"] => settings::get, Setting::Tags;
    PutBucketTagging: PUT Bucket ["tagging"] => settings::put, Setting::Tags;
    DeleteBucketTagging: DELETE Bucket ["tagging"] => settings::delete, Setting::Tags;
    GetBucketCors: GET Bucket ["cors"] => settings::get, Setting::Cors;
    PutBucketCors: PUT Bucket ["cors"] => settings::put, Setting::Cors;
    DeleteBucketCors: DELETE Bucket ["cors"] => settings::delete, Setting::Cors;
    GetBucketLifecycleConfiguration: GET Bucket ["lifecycle"] => settings::get, Setting::Lifecycle;
    PutBucketLifecycleConfiguration: PUT Bucket ["lifecycle"] => settings::put, Setting::Lifecycle;
    DeleteBucketLifecycle: DELETE Bucket ["lifecycle"] => settings::delete, Setting::Lifecycle;
    GetPublicAccessBlock: GET Bucket ["publicAccessBlock"] => settings::get, Setting::AccessBlock;
    PutPublicAccessBlock: PUT Bucket ["publicAccessBlock"] => settings::put, Setting::AccessBlock;
    DeletePublicAccessBlock: DELETE Bucket ["publicAccessBlock"] => settings::delete, Setting::AccessBlock;
    GetBucketOwnershipControls: GET Bucket ["ownershipControls"] => settings::get, Setting::Ownership;
    PutBucketOwnershipControls: PUT Bucket ["ownershipControls"] => settings::put, Setting::Ownership;
    DeleteBucketOwnershipControls: DELETE Bucket ["ownershipControls"] => settings::delete, Setting::Ownership;

    ListBuckets: GET Service [] => buckets::list;
    HeadBucket: HEAD Bucket [] => buckets::head;
    PutBucketAcl: PUT Bucket ["acl"] => absent::keep_private;
    CreateBucket: PUT Bucket [] => buckets::create;
    DeleteBucket: DELETE Bucket [] => buckets::delete;
    DeleteObjects: POST Bucket ["delete"] => delete::batch;
    ListObjectsV2: GET Bucket ["list-type"] => listing::objects_v2;
    ListObjectVersions: GET Bucket ["versions"] => listing::versions;
    ListMultipartUploads: GET Bucket ["uploads"] => listing::uploads;

    GetBucketAcl: GET Bucket ["acl"] => absent::read, Answer::Acl;
    GetBucketLocation: GET Bucket ["location"] => absent::read, Answer::Xml("LocationConstraint", "");
    GetBucketVersioning: GET Bucket ["versioning"] => absent::read, Answer::Xml("VersioningConfiguration", "");
    GetBucketLogging: GET Bucket ["logging"] => absent::read, Answer::Xml("BucketLoggingStatus", "");
    GetBucketAccelerateConfiguration: GET Bucket ["accelerate"] =>
        absent::read, Answer::Xml("AccelerateConfiguration", "");
    GetBucketNotificationConfiguration: GET Bucket ["notification"] =>
        absent::read, Answer::Xml("NotificationConfiguration", "");
    GetBucketRequestPayment: GET Bucket ["requestPayment"] =>
        absent::read, Answer::Xml("RequestPaymentConfiguration", "<Payer>BucketOwner</Payer>");
    GetBucketPolicy: GET Bucket ["policy"] => absent::read, Answer::Missing("NoSuchBucketPolicy");
    GetBucketPolicyStatus: GET Bucket ["policyStatus"] => absent::read, Answer::Missing("NoSuchBucketPolicy");
    GetBucketWebsite: GET Bucket ["website"] => absent::read, Answer::Missing("NoSuchWebsiteConfiguration");
    GetBucketEncryption: GET Bucket ["encryption"] =>
        absent::read, Answer::Missing("ServerSideEncryptionConfigurationNotFoundError");
    GetBucketReplication: GET Bucket ["replication"] =>
        absent::read, Answer::Missing("ReplicationConfigurationNotFoundError");
    GetObjectLockConfiguration: GET Bucket ["object-lock"] =>
        absent::read, Answer::Missing("ObjectLockConfigurationNotFoundError");
    ListObjects: GET Bucket [] => listing::objects;
}

/// The names of the operations that the port serves.
pub fn operations() -> impl Iterator<Item = &'static str> {
    TABLE.iter().map(|operation| operation.name)
}

impl Operation {
    pub fn find(head: &RequestHead) -> Result<&'static Self> {
        let target = match (head.bucket.is_empty(), head.key.is_empty()) {
            (true, true) => Target::Service,
            (false, true) => Target::Bucket,
            (_, false) => Target::Object,
        };
        let has = |name: &&str| match *name {
            COPY_SOURCE => {
                head.parts.headers.contains_key(*name)
                    || head.parameters.keys().any(|one| one.eq_ignore_ascii_case(name))
            }
            _ => head.parameters.contains_key(*name),
        };
        let method = head.parts.method.as_str();
        let found =
            TABLE.iter().find(|row| row.target == target && row.method == method && row.selectors.iter().all(has));
        let found = found.ok_or_else(|| match method {
            "POST" if target != Target::Service => Error::unsupported("this POST request"),
            _ => Error::refused(405, "MethodNotAllowed", format_args!("S3 has no {method} for this resource")),
        })?;
        // Any other parameter may select another operation: `DELETE /bucket?policy` must not delete the bucket.
        let is_known = |name: &str, value: &str| {
            found.selectors.contains(&name) || is_general(name) || (head.is_read() && is_option(name, value))
        };
        match head.parameters.iter().find(|(name, value)| !is_known(name, value)) {
            Some((name, _)) => Err(Error::unsupported(format_args!("{method} with the parameter {name}"))),
            None => Ok(found),
        }
    }

    pub fn run<'a>(&self, call: Call<'a>) -> BoxFuture<'a, Result<Reply>> {
        let running = (self.function)(call);
        match self.name {
            // A repeated part replaces itself. An SDK that does not retry it abandons the whole upload.
            "UploadPart" | "UploadPartCopy" => Box::pin(running.map_err(Error::repeatable)),
            _ => running,
        }
    }
}

/// Whether any operation may have this parameter. `supported::check` validates those that matter.
fn is_general(name: &str) -> bool {
    query::is_header(name) || matches!(name, "x-id" | "versionId") || link::PARAMETERS.contains(&name)
}

/// Whether a parameter of a read is an option instead of a subresource such as `?acl`. Subresources have no value, and
/// these are the only options that clients send empty.
fn is_option(name: &str, value: &str) -> bool {
    !value.is_empty()
        || name.starts_with("response-")
        || name.starts_with("max-")
        || name.ends_with("marker")
        || matches!(name, "prefix" | "delimiter" | "start-after" | "continuation-token" | "encoding-type")
}

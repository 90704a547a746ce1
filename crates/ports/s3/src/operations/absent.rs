//! Features that Drover lacks. Tools probe for them, so a read gets the answer of a bucket without the feature.

use super::Call;
use crate::error::{Error, Result};
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;

const GRANTEE: &str = r#"<Grantee xmlns:xsi="http://www.w3.org/2001/XMLSchema-instance" xsi:type="CanonicalUser">"#;

pub(super) enum Answer {
    /// An element with this content.
    Xml(&'static str, &'static str),
    /// Status 404 with this code.
    Missing(&'static str),
    NoObjectLock,
    /// The ACL `private`.
    Acl,
}

pub(super) async fn read(call: Call<'_>, answer: Answer) -> Result<Reply> {
    check_exists(call).await?;
    match answer {
        Answer::Xml(root, content) => Ok(Xml::new(root).markup(content).into()),
        Answer::Missing(code) => Err(Error::new(404, code, "Drover's buckets do not have this feature")),
        Answer::NoObjectLock => Err(Error::request("the bucket has no Object Lock configuration")),
        Answer::Acl => {
            let mut xml = Xml::new("AccessControlPolicy");
            xml.owner().open("AccessControlList").open("Grant").markup(GRANTEE).account().markup("</Grantee>");
            Ok(xml.text("Permission", "FULL_CONTROL").into())
        }
    }
}

/// Accepts a request to set the ACL `private`. Everything is private already, so this changes nothing.
pub(super) async fn keep_private(call: Call<'_>) -> Result<Reply> {
    if call.head.header("x-amz-acl") != Some("private") || call.body.size != Some(0) {
        return Err(Error::unsupported("ACLs other than x-amz-acl: private"));
    }
    check_exists(call).await.map(|()| Reply::new(200))
}

async fn check_exists(Call { head, user, storage, .. }: Call<'_>) -> Result<()> {
    Ok(match head.key.is_empty() {
        true => storage.head_bucket(user, &head.bucket).await.map(drop),
        false => storage.get(user, &head.path()?).await.map(drop),
    }?)
}

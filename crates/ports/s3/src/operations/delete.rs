//! Deletes objects. A batch is not atomic, so each key has its own result.

use super::{Call, MAX_ENTRIES};
use crate::body::LONG_XML_BYTES;
use crate::error::{Error, Result};
use crate::store::Conditions;
use crate::wire::conditions::{self, unquote};
use crate::wire::document::Element;
use crate::wire::head::check_version;
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;

pub(super) async fn one(Call { head, user, storage, .. }: Call<'_>) -> Result<Reply> {
    let keys = vec![(head.key.clone(), conditions::of_write(head)?)];
    storage.delete(user, &head.bucket, keys).await?.remove(0)?;
    Ok(Reply::new(204))
}

pub(super) async fn batch(Call { head, body, user, storage, .. }: Call<'_>) -> Result<Reply> {
    storage.check_visible(user, &head.bucket).await?;
    let (document, _charge) = body.document("Delete", LONG_XML_BYTES, user.memory()).await?;
    if !(1..=MAX_ENTRIES).contains(&document.all("Object").count()) {
        return Err(Error::xml(format!("Delete takes 1 to {MAX_ENTRIES} objects")));
    }
    let is_quiet = document.optional("Quiet")?.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
    let keys = document.all("Object").map(entry).collect::<Result<_>>()?;
    let results = storage.delete(user, &head.bucket, keys).await?;
    let xml = &mut Xml::new("DeleteResult");
    for (object, result) in document.all("Object").zip(results) {
        match result {
            Ok(()) if is_quiet => continue,
            Ok(()) => xml.open("Deleted"),
            Err(error) => xml.open("Error").error(&error.into()),
        };
        xml.text("Key", object.required("Key")?).optional("VersionId", object.optional("VersionId")?).close();
    }
    Ok(xml.into())
}

fn entry(object: &Element) -> Result<(String, Conditions)> {
    object.allow_only(&["Key", "VersionId", "ETag"])?;
    check_version(object.optional("VersionId")?)?;
    let if_match = object.optional("ETag")?.into_iter().map(unquote).collect();
    Ok((object.required("Key")?.to_owned(), Conditions { if_match, ..Conditions::default() }))
}

//! A bucket's tags, CORS rules, lifecycle rules, public access block and ownership controls.
//!
//! The last two are only reported back. Drover refuses policies and public ACLs and has one account, so it always
//! behaves as their strictest values say. As on AWS, a new bucket has those values.

use super::Call;
use crate::body::SHORT_XML_BYTES;
use crate::error::{Error, Result};
use crate::store::Change;
use crate::store::records::Lifecycle;
use crate::wire::document::Element;
use crate::wire::lifecycle::{self, MINIMUM_SIZE, MINIMUM_SIZES};
use crate::wire::reply::Reply;
use crate::wire::xml::Xml;
use crate::wire::{cors, metadata};

const BLOCK_FLAGS: [&str; 4] = ["BlockPublicAcls", "IgnorePublicAcls", "BlockPublicPolicy", "RestrictPublicBuckets"];
const ENFORCED: &str = "BucketOwnerEnforced";

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Setting {
    Tags,
    Cors,
    Lifecycle,
    AccessBlock,
    Ownership,
}

impl Setting {
    fn root(self) -> &'static str {
        match self {
            Self::Tags => "Tagging",
            Self::Cors => cors::ROOT,
            Self::Lifecycle => lifecycle::ROOT,
            Self::AccessBlock => "PublicAccessBlockConfiguration",
            Self::Ownership => "OwnershipControls",
        }
    }
}

pub(super) async fn get(Call { head, user, storage, .. }: Call<'_>, setting: Setting) -> Result<Reply> {
    let settings = storage.head_bucket(user, &head.bucket).await?.settings.unwrap_or_default();
    let missing = |code| Err(Error::new(404, code, &format!("the bucket has no {}", setting.root())));
    let xml = &mut Xml::new(setting.root());
    match setting {
        Setting::Tags if settings.tags.is_empty() => missing("NoSuchTagSet"),
        Setting::Tags => Ok(xml.tags(&settings.tags).into()),
        Setting::Cors if settings.cors.is_empty() => missing("NoSuchCORSConfiguration"),
        Setting::Cors => Ok(cors::write(xml, &settings.cors).into()),
        Setting::Lifecycle => {
            let Some(found) = settings.lifecycle else { return missing("NoSuchLifecycleConfiguration") };
            let reply = Reply::from(lifecycle::write(xml, &found.rules));
            Ok(reply.header(MINIMUM_SIZE, MINIMUM_SIZES[usize::from(found.size_varies_by_class)]))
        }
        Setting::AccessBlock if settings.is_block_deleted => missing("NoSuchPublicAccessBlockConfiguration"),
        Setting::AccessBlock => {
            for flag in BLOCK_FLAGS {
                xml.text(flag, !settings.unblocked.iter().any(|off| off == flag));
            }
            Ok(xml.into())
        }
        Setting::Ownership if settings.is_ownership_deleted => missing("OwnershipControlsNotFoundError"),
        Setting::Ownership => Ok(xml.open("Rule").text("ObjectOwnership", ENFORCED).into()),
    }
}

pub(super) async fn put(Call { head, body, user, storage, .. }: Call<'_>, setting: Setting) -> Result<Reply> {
    let (document, _charge) = body.document(setting.root(), SHORT_XML_BYTES, user.memory()).await?;
    let change = match setting {
        Setting::Tags => Change::Tags(metadata::tag_set(document.child("TagSet")?, metadata::MAX_BUCKET_TAGS)?),
        Setting::Cors => Change::Cors(cors::read(&document)?),
        Setting::Lifecycle => Change::Lifecycle(Some(Lifecycle {
            rules: lifecycle::read(&document)?,
            size_varies_by_class: head.header(MINIMUM_SIZE) == Some(MINIMUM_SIZES[1]),
        })),
        Setting::AccessBlock => Change::AccessBlock(Some(unblocked(&document)?)),
        Setting::Ownership => match document.child("Rule")?.required("ObjectOwnership")?.trim() {
            ENFORCED => Change::OwnershipDeleted(false),
            _ => return Err(Error::unsupported(format!("ACLs, so ObjectOwnership must be {ENFORCED}"))),
        },
    };
    // Abandoned uploads may be what has filled the quota.
    storage.change_settings(user, &head.bucket, change, setting == Setting::Lifecycle).await?;
    Ok(Reply::new(if setting == Setting::Tags { 204 } else { 200 }))
}

pub(super) async fn delete(Call { head, user, storage, .. }: Call<'_>, setting: Setting) -> Result<Reply> {
    let change = match setting {
        Setting::Tags => Change::Tags(Default::default()),
        Setting::Cors => Change::Cors(Vec::new()),
        Setting::Lifecycle => Change::Lifecycle(None),
        Setting::AccessBlock => Change::AccessBlock(None),
        Setting::Ownership => Change::OwnershipDeleted(true),
    };
    storage.change_settings(user, &head.bucket, change, true).await?;
    Ok(Reply::new(204))
}

fn unblocked(document: &Element) -> Result<Vec<String>> {
    document.allow_only(&BLOCK_FLAGS)?;
    let mut off = Vec::new();
    for flag in BLOCK_FLAGS {
        match document.optional(flag)?.unwrap_or("false").trim().to_ascii_lowercase().as_str() {
            "true" => {}
            "false" => off.push(flag.to_owned()),
            _ => return Err(Error::xml(format!("{flag} must be true or false"))),
        }
    }
    Ok(off)
}

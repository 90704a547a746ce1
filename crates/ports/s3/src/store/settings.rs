//! Changes a bucket's settings. They are part of its row, so they are deleted, backed up and recovered with it.

use std::collections::BTreeMap;

use drover_front::Session;
use drover_kit::adapter::{Purpose, Txn};

use super::records::{self, CorsRule, Lifecycle, Settings};
use super::{Bucket, Error, Result, Storage, keys, load, save};

/// A new value for one or all of the [`Settings`].
pub(crate) enum Change {
    All(Settings),
    Tags(BTreeMap<String, String>),
    Cors(Vec<CorsRule>),
    /// The flags that are off. `None` deletes the block.
    AccessBlock(Option<Vec<String>>),
    OwnershipDeleted(bool),
    Lifecycle(Option<Lifecycle>),
}

impl Storage {
    /// Needs the write grant on the whole bucket. A change that `frees` is admitted even over a quota.
    pub async fn change_settings(&self, user: &Session, name: &str, change: Change, frees: bool) -> Result<()> {
        keys::check_bucket(name)?;
        self.check(user, &[], &[keys::objects(name)]).await?;
        if let Some(setting) = change.describe_access() {
            self.head_bucket(user, name).await?;
            user.audit_setting("update-bucket", format!("bucket {name}: {setting}")).await?;
        }
        let rows = vec![keys::bucket(name)];
        let arguments = (name.to_owned(), change, frees);
        self.run(user, rows, arguments, |txn, (name, change, frees)| {
            if *frees {
                txn.admit_as(Purpose::Frees);
            }
            Box::pin(change.apply(txn, name))
        })
        .await
    }

    /// Reads the rules without a user, since a preflight has none. An absent bucket has no rules.
    pub async fn cors_rules(&self, name: &str) -> Result<Vec<CorsRule>> {
        if keys::check_bucket(name).is_err() {
            return Ok(Vec::new());
        }
        let row = self.store.get(&self.store.attachment().background(), keys::bucket(name)).await?;
        let bucket = row.map(|row| records::decode::<Bucket>(&row.value)).transpose()?;
        Ok(bucket.and_then(|bucket| bucket.settings).unwrap_or_default().cors)
    }
}

impl Change {
    /// The new value for the audit log, if the setting concerns access to the bucket or deletes data.
    fn describe_access(&self) -> Option<String> {
        Some(match self {
            Self::Tags(_) => return None,
            Self::All(_) => "all settings".to_owned(),
            Self::Cors(rules) if rules.is_empty() => "no CORS rules".to_owned(),
            Self::Cors(rules) => {
                let rule = |rule: &CorsRule| format!("{} from {}", rule.methods.join(","), rule.origins.join(","));
                format!("CORS allows {}", Vec::from_iter(rules.iter().map(rule)).join("; "))
            }
            Self::AccessBlock(None) => "no public access block".to_owned(),
            Self::AccessBlock(Some(off)) if off.is_empty() => "public access block".to_owned(),
            Self::AccessBlock(Some(off)) => format!("public access block without {}", off.join(", ")),
            Self::OwnershipDeleted(true) => "no ownership controls".to_owned(),
            Self::OwnershipDeleted(false) => "ownership controls".to_owned(),
            Self::Lifecycle(None) => "no lifecycle rules".to_owned(),
            Self::Lifecycle(Some(_)) => "lifecycle rules that abort uploads".to_owned(),
        })
    }

    pub async fn apply(&self, txn: &mut Txn, name: &str) -> Result<()> {
        let mut bucket: Bucket = load(txn, &keys::bucket(name)).await?.ok_or(Error::NoSuchBucket)?;
        let mut settings = bucket.settings.take().unwrap_or_default();
        match self {
            Self::All(all) => settings.clone_from(all),
            Self::Tags(tags) => settings.tags.clone_from(tags),
            Self::Cors(rules) => settings.cors.clone_from(rules),
            Self::AccessBlock(off) => {
                settings.is_block_deleted = off.is_none();
                settings.unblocked = off.clone().unwrap_or_default();
            }
            Self::OwnershipDeleted(is_deleted) => settings.is_ownership_deleted = *is_deleted,
            Self::Lifecycle(lifecycle) => settings.lifecycle.clone_from(lifecycle),
        }
        if settings != Settings::default() {
            bucket.settings = Some(settings);
        }
        save(txn, keys::bucket(name), &bucket)
    }
}

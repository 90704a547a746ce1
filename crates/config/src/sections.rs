//! The sections that make up a [`Config`].
//!
//! Released programs may construct a `Config`, so it gets no new field. Further sections go into [`Extensions`], which
//! is stored in a section whose type those programs cannot name.

use std::ops::{Deref, DerefMut};

use super::read::Reader;
use super::table::Extensions;

macro_rules! sections {
    ($(#[$attribute:meta])+ $Name:ident { $($section:ident: $Section:ident $(in $_parent:ident)?,)+ }) => {
        $(#[$attribute])+
        #[derive(Debug, Clone, PartialEq, Eq)]
        pub struct $Name {
            $( #[doc = concat!("The `[", stringify!($section), "]` section.")] pub $section: crate::table::$Section, )+
        }

        impl $Name {
            /// Reads all settings. Invalid ones get placeholders, and `reader` records their problems.
            pub(super) fn read(reader: &mut Reader<'_>) -> Self {
                Self { $( $section: crate::table::$Section::read(reader), )+ }
            }

            /// Appends a line for each setting.
            pub(super) fn list(&self, out: &mut String) {
                $( self.$section.list(out); )+
            }
        }
    };
}
pub(super) use sections;

sections! {
    /// A node's configuration. The setting `section.name_ms` is the [`std::time::Duration`] field `section.name`.
    Config {
        node: Node,
        cluster: Cluster,
        tls: Tls,
        bootstrap: Bootstrap,
        raft: Raft,
        storage: Storage,
        limits: Limits,
        txn: Txn,
        watch: Watch,
        migration: Migration,
        statistics: Statistics,
        oracle: Oracle,
        disk: Disk,
        server: Server,
        admin: Admin,
        log: Log,
    }
}

impl Deref for Config {
    type Target = Extensions;

    fn deref(&self) -> &Extensions {
        &self.admin.extensions
    }
}

impl DerefMut for Config {
    fn deref_mut(&mut self) -> &mut Extensions {
        &mut self.admin.extensions
    }
}

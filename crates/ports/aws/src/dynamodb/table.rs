//! The definition of a table. Its stored form is a format byte and these types as JSON.

use std::collections::BTreeMap;

use bytes::Bytes;
use serde::{Deserialize, Serialize};

use crate::dynamodb::errors;

const FORMAT: u8 = 2;

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Table {
    pub name: String,
    /// Random. It separates the rows from those of earlier tables with this name.
    pub generation: u64,
    /// Counts the changes of `indexes` and `ttl`, which leases protect.
    pub version: u64,
    /// Set while a schema change waits for leases to end, during which no new ones are granted. The value is a random
    /// id of this suspension.
    pub suspension: Option<u64>,
    pub key: KeySchema,
    pub indexes: Vec<Index>,
    /// The highest section that an index has ever had.
    pub last_section: u32,
    pub ttl: Ttl,
    pub created_ms: u64,
    pub is_protected: bool,
    /// `None` for on-demand billing.
    pub capacity: Option<Capacity>,
    pub tags: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub pricing: Pricing,
    #[serde(default, skip_serializing_if = "is_default")]
    pub protections: Protections,
    /// Identifies the source from which a revert created this table, so that it can resume.
    #[serde(default, skip_serializing_if = "is_default")]
    pub restored_from: Option<u64>,
}

/// A partition key and a sort key. Only a global index can have several attributes in either.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeySchema {
    pub partition: Vec<KeyAttribute>,
    pub sort: Vec<KeyAttribute>,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct KeyAttribute {
    pub name: String,
    /// `S`, `N` or `B`.
    pub type_name: String,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(crate) struct Index {
    pub name: String,
    pub section: u32,
    pub is_global: bool,
    pub key: KeySchema,
    /// The projected attributes besides the keys. `None` projects all.
    pub included: Option<Vec<String>>,
    /// Writers maintain the index, but it may lack older items.
    pub is_backfilling: bool,
    pub capacity: Option<Capacity>,
    #[serde(default, skip_serializing_if = "is_default")]
    pub pricing: Pricing,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Ttl {
    pub attribute: Option<String>,
    /// Older items may still have the expiry of an earlier setting.
    pub is_changing: bool,
}

/// Read and write units. They are reported, and have no effect.
pub(crate) type Capacity = (i64, i64);

/// Further settings that are only reported.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Pricing {
    pub class: Option<String>,
    /// Read and write units.
    pub on_demand: [Option<i64>; 2],
    pub warm: [Option<i64>; 2],
}

/// The backup, encryption and policy settings that `aws.echo_protections` accepts. They are reported back but have no
/// effect.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct Protections {
    pub recovery_days: Option<i64>,
    /// Empty for the default key.
    pub kms_key: Option<String>,
    pub policy: Option<String>,
}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}

impl KeySchema {
    pub fn attributes(&self) -> impl Iterator<Item = &KeyAttribute> {
        self.partition.iter().chain(&self.sort)
    }

    pub fn contains(&self, name: &str) -> bool {
        self.attributes().any(|attribute| attribute.name == name)
    }
}

impl Table {
    pub fn encode(&self) -> Bytes {
        let mut bytes = vec![FORMAT];
        serde_json::to_writer(&mut bytes, self).expect("all maps have string keys");
        bytes.into()
    }

    pub fn decode(bytes: &[u8]) -> drover_kit::adapter::Result<Self> {
        let table = bytes.strip_prefix(&[FORMAT]).and_then(|json| serde_json::from_slice(json).ok());
        table.ok_or_else(|| errors::corrupt("table definition"))
    }

    /// Finds an index, even one that cannot be read yet.
    pub fn index(&self, name: &str) -> Option<&Index> {
        self.indexes.iter().find(|index| index.name == name)
    }

    /// Whether the rows of `index` include an attribute.
    pub fn projects(&self, index: &Index, attribute: &str) -> bool {
        index.included.as_ref().is_none_or(|included| included.iter().any(|name| name == attribute))
            || index.key.contains(attribute)
            || self.key.contains(attribute)
    }

    /// The attributes of all keys, each once.
    pub fn key_attributes(&self) -> Vec<&KeyAttribute> {
        let mut all = Vec::new();
        for attribute in self.key.attributes().chain(self.indexes.iter().flat_map(|index| index.key.attributes())) {
            if !all.contains(&attribute) {
                all.push(attribute);
            }
        }
        all
    }

    /// Whether both definitions store an item in the same rows, and have the same readable indexes.
    pub fn has_schema_of(&self, other: &Self) -> bool {
        (self.generation, self.version) == (other.generation, other.version)
    }

    /// Whether older items may lack an index row, or have a wrong expiry.
    pub fn needs_backfill(&self) -> bool {
        self.ttl.is_changing || self.indexes.iter().any(|index| index.is_backfilling)
    }

    pub fn end_backfill(&mut self) {
        self.indexes.iter_mut().for_each(|index| index.is_backfilling = false);
        self.ttl.is_changing = false;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    const GOLDEN: &str = concat!(
        "\x02",
        r#"{"name":"tab","generation":7,"version":2,"suspension":9,"#,
        r#""key":{"partition":[{"name":"pk","type_name":"S"}],"sort":[{"name":"sk","type_name":"S"}]},"#,
        r#""indexes":[{"name":"idx","section":1,"is_global":true,"#,
        r#""key":{"partition":[{"name":"color","type_name":"S"}],"sort":[]},"#,
        r#""included":["shown"],"is_backfilling":false,"capacity":null}],"last_section":1,"#,
        r#""ttl":{"attribute":"until","is_changing":false},"created_ms":5,"is_protected":false,"capacity":[3,4],"#,
        r#""tags":{"k":"v"}}"#
    );

    pub fn example() -> Table {
        Table::decode(GOLDEN.as_bytes()).unwrap()
    }

    #[test]
    fn the_stored_form_is_stable_and_other_formats_are_refused() {
        assert_eq!(example().encode(), GOLDEN);
        assert!(Table::decode(GOLDEN.replace('\x02', "\x01").as_bytes()).is_err());
        assert!(Table::decode(&GOLDEN.as_bytes()[..40]).is_err());
    }

    #[test]
    fn the_stored_form_of_reported_settings_is_stable() {
        let end = concat!(
            r#""v"},"pricing":{"class":"STANDARD","on_demand":[1,null],"warm":[2,3]},"#,
            r#""protections":{"recovery_days":7,"kms_key":"","policy":"{}"},"restored_from":6"#
        );
        let golden = GOLDEN.replace(r#""v"}"#, end);
        assert_eq!(Table::decode(golden.as_bytes()).unwrap().encode(), golden);
    }
}

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::format::Json;

pub(crate) type Members = BTreeSet<Json>;
pub(crate) type Entries<V> = BTreeMap<Json, V>;
pub(crate) type Items = Vec<Json>;

/// A collection as memory and the rollup hold it.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Collection {
    Scalar(Json),
    Int(i64),
    Set(Members),
    IntMap(#[serde(with = "pairs")] Entries<i64>),
    Map(#[serde(with = "pairs")] Entries<Json>),
    List(Items),
    /// A field of the legacy object. Plain JSON does not tell a set from a list, so this reads as every type that its
    /// shape fits, until the first op decides.
    Legacy(Json),
}

impl Collection {
    /// Whether removals have left nothing to store.
    pub fn is_empty(&self) -> bool {
        match self {
            Self::Set(set) => set.is_empty(),
            Self::IntMap(map) => map.is_empty(),
            Self::Map(map) => map.is_empty(),
            Self::Scalar(_) | Self::Int(_) | Self::List(_) | Self::Legacy(_) => false,
        }
    }
}

/// The content of one type of collection. A collection of another type yields `None`.
pub(crate) trait Content: Clone {
    fn read(collection: &Collection) -> Option<Cow<'_, Self>>;
    fn take(collection: Collection) -> Option<Self>;
    fn wrap(self) -> Collection;
}

macro_rules! content {
    ($variant:ident, $content:ty, $from_legacy:ident) => {
        impl Content for $content {
            fn read(collection: &Collection) -> Option<Cow<'_, Self>> {
                match collection {
                    Collection::$variant(content) => Some(Cow::Borrowed(content)),
                    Collection::Legacy(value) => $from_legacy(value).map(Cow::Owned),
                    _ => None,
                }
            }

            fn take(collection: Collection) -> Option<Self> {
                match collection {
                    Collection::$variant(content) => Some(content),
                    other => Self::read(&other).map(Cow::into_owned),
                }
            }

            fn wrap(self) -> Collection {
                Collection::$variant(self)
            }
        }
    };
}

content!(Scalar, Json, plain);
content!(Int, i64, plain);
content!(Set, Members, members);
content!(IntMap, Entries<i64>, entries);
content!(Map, Entries<Json>, entries);
content!(List, Items, plain);

fn plain<C: DeserializeOwned>(legacy: &Json) -> Option<C> {
    legacy.parse().ok()
}

fn members(legacy: &Json) -> Option<Members> {
    // A member without a canonical form, such as 1e999, stays as it is, and the query that reads it reports it.
    Some(plain::<Items>(legacy)?.into_iter().map(|member| Json::canonical(&member).unwrap_or(member)).collect())
}

fn entries<V: DeserializeOwned>(legacy: &Json) -> Option<Entries<V>> {
    let fields: BTreeMap<String, V> = plain(legacy)?;
    fields.into_iter().map(|(key, value)| Some((Json::canonical(&key).ok()?, value))).collect()
}

/// Stores a map as `[[key, value], ...]`, because its keys need not be strings.
mod pairs {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use super::{Entries, Json};

    pub fn serialize<V: Serialize, S: Serializer>(map: &Entries<V>, to: S) -> Result<S::Ok, S::Error> {
        to.collect_seq(map)
    }

    pub fn deserialize<'de, V: Deserialize<'de>, D: Deserializer<'de>>(from: D) -> Result<Entries<V>, D::Error> {
        Ok(Vec::<(Json, V)>::deserialize(from)?.into_iter().collect())
    }
}

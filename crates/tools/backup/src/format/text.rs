//! Keys, ranges, timestamps and versions in JSON, as the command line writes them. For `#[serde(with = "text")]`.

use bytes::Bytes;
use drover_catalog::Version;
use drover_client::{End, Interval, Timestamp};
use drover_types::{escape, unescape};
use serde::de::{DeserializeOwned, Error};
use serde::{Deserialize, Deserializer, Serialize, Serializer};

pub trait Text: Sized {
    type Json: Serialize + DeserializeOwned;

    fn to_json(&self) -> Self::Json;
    fn from_json(json: Self::Json) -> Result<Self, String>;
}

pub fn serialize<T: Text, S: Serializer>(value: &T, serializer: S) -> Result<S::Ok, S::Error> {
    value.to_json().serialize(serializer)
}

pub fn deserialize<'de, T: Text, D: Deserializer<'de>>(deserializer: D) -> Result<T, D::Error> {
    T::from_json(T::Json::deserialize(deserializer)?).map_err(D::Error::custom)
}

impl Text for Bytes {
    type Json = String;

    fn to_json(&self) -> String {
        escape(self)
    }

    fn from_json(json: String) -> Result<Self, String> {
        unescape(&json).map(Bytes::from).map_err(|error| error.to_string())
    }
}

impl Text for Vec<Bytes> {
    type Json = Vec<String>;

    fn to_json(&self) -> Self::Json {
        self.iter().map(Bytes::to_json).collect()
    }

    fn from_json(json: Self::Json) -> Result<Self, String> {
        json.into_iter().map(Bytes::from_json).collect()
    }
}

impl Text for Timestamp {
    type Json = String;

    fn to_json(&self) -> String {
        self.to_string()
    }

    fn from_json(json: String) -> Result<Self, String> {
        json.parse::<Self>().map_err(|error| error.to_string())
    }
}

impl Text for Version {
    type Json = String;

    fn to_json(&self) -> String {
        self.to_string()
    }

    fn from_json(json: String) -> Result<Self, String> {
        json.parse()
    }
}

impl<T: Text> Text for Option<T> {
    type Json = Option<T::Json>;

    fn to_json(&self) -> Self::Json {
        self.as_ref().map(T::to_json)
    }

    fn from_json(json: Self::Json) -> Result<Self, String> {
        json.map(T::from_json).transpose()
    }
}

impl Text for Interval {
    type Json = (String, Option<String>);

    fn to_json(&self) -> Self::Json {
        (self.start().to_json(), self.end().as_key().map(Bytes::to_json))
    }

    fn from_json(json: Self::Json) -> Result<Self, String> {
        let (start, end) = json;
        let end = end.map(Bytes::from_json).transpose()?.map_or(End::Unbounded, End::Key);
        Interval::new(Bytes::from_json(start)?, end).map_err(|error| error.to_string())
    }
}

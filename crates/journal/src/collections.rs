//! The six collection types. Each is only a typed name: it builds [`Op`]s and queries a [`Snapshot`].
//!
//! As with the standard maps, an argument may be a borrowed form, such as `&str` for `String`. It must serialize like
//! the owned form.

use std::borrow::{Borrow, Cow};
use std::fmt;
use std::marker::PhantomData;

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::format::Json;
use crate::op::{Action, Arithmetic};
use crate::state::{Entries, Items, Members};
use crate::{Error, Op, Result, Snapshot};

/// Refuses a value that does not read back, such as NaN, because it would fail every later query of its collection.
fn encode<T: DeserializeOwned, Q: Serialize + ?Sized>(value: &Q) -> serde_json::Result<Json> {
    let json = Json::canonical(value)?;
    json.parse::<T>()?;
    Ok(json)
}

fn lookup_key<Q: Serialize + ?Sized>(name: &str, key: &Q) -> Result<Json> {
    Json::canonical(key).map_err(|error| Error::Invalid(format!("a key for {name:?} has no JSON form: {error}")))
}

fn decode<T: DeserializeOwned>(name: &str, json: &Json) -> Result<T> {
    json.parse().map_err(|error| Error::Type { collection: name.to_owned(), reason: error.to_string() })
}

macro_rules! collection {
    ($(#[$doc:meta])* $kind:ident $(<$($param:ident),+>)?) => {
        $(#[$doc])*
        pub struct $kind $(<$($param),+>)? {
            name: Cow<'static, str>,
            types: PhantomData<fn($($($param),+)?)>,
        }

        impl $(<$($param),+>)? $kind $(<$($param),+>)? {
            /// Refers to the collection with this name. It need not exist.
            pub const fn new(name: &'static str) -> Self {
                Self { name: Cow::Borrowed(name), types: PhantomData }
            }

            /// Like [`new`](Self::new), for a name computed at run time.
            pub fn named(name: impl Into<String>) -> Self {
                Self { name: Cow::Owned(name.into()), types: PhantomData }
            }
        }

        impl $(<$($param),+>)? Clone for $kind $(<$($param),+>)? {
            fn clone(&self) -> Self {
                Self { name: self.name.clone(), types: self.types }
            }
        }

        impl $(<$($param),+>)? fmt::Debug for $kind $(<$($param),+>)? {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.debug_tuple(stringify!($kind)).field(&self.name).finish()
            }
        }
    };
}

collection! {
    /// One optional value. The last write in replay order wins.
    Scalar<T>
}

impl<T: DeserializeOwned> Scalar<T> {
    /// Replaces the value.
    pub fn set<Q: Serialize + ?Sized>(&self, value: &Q) -> Op
    where
        T: Borrow<Q>,
    {
        Op::new(&self.name, encode::<T, Q>(value).map(Action::ScalarSet))
    }

    /// Removes the value.
    pub fn delete(&self) -> Op {
        Op::new(&self.name, Ok(Action::ScalarDelete))
    }

    /// Returns the value.
    pub fn get(&self, snapshot: &Snapshot) -> Result<Option<T>> {
        snapshot.state.get::<Json>(&self.name).map(|value| decode(&self.name, &value)).transpose()
    }
}

collection! {
    /// An `i64` that starts at 0. Concurrent additions all count.
    Int
}

impl Int {
    /// Replaces the value.
    pub fn set(&self, value: i64) -> Op {
        Op::new(&self.name, Ok(Action::Int(Arithmetic::Set(value))))
    }

    /// Adds to the value, wrapping on overflow.
    pub fn add(&self, delta: i64) -> Op {
        Op::new(&self.name, Ok(Action::Int(Arithmetic::Add(delta))))
    }

    /// Multiplies the value, wrapping on overflow.
    pub fn mul(&self, factor: i64) -> Op {
        Op::new(&self.name, Ok(Action::Int(Arithmetic::Mul(factor))))
    }

    /// Divides the value, rounding toward zero. Division by zero does nothing.
    pub fn div(&self, divisor: i64) -> Op {
        Op::new(&self.name, Ok(Action::Int(Arithmetic::Div(divisor))))
    }

    /// Returns the value, or 0 if it is absent.
    pub fn get(&self, snapshot: &Snapshot) -> i64 {
        *snapshot.content::<i64>(&self.name)
    }
}

collection! {
    /// A set. Members are equal if their JSON is, whatever the order of its fields.
    Set<T>
}

impl<T: DeserializeOwned> Set<T> {
    /// Adds a member.
    pub fn add<Q: Serialize + ?Sized>(&self, member: &Q) -> Op
    where
        T: Borrow<Q>,
    {
        Op::new(&self.name, encode::<T, Q>(member).map(Action::SetAdd))
    }

    /// Removes a member, if present.
    pub fn remove<Q: Serialize + ?Sized>(&self, member: &Q) -> Op
    where
        T: Borrow<Q>,
    {
        Op::new(&self.name, encode::<T, Q>(member).map(Action::SetRemove))
    }

    /// Returns whether the member is present.
    pub fn contains<Q: Serialize + ?Sized>(&self, snapshot: &Snapshot, member: &Q) -> Result<bool>
    where
        T: Borrow<Q>,
    {
        Ok(snapshot.content::<Members>(&self.name).contains(&lookup_key(&self.name, member)?))
    }

    /// Returns the members, ordered by their JSON text.
    pub fn members(&self, snapshot: &Snapshot) -> Result<Vec<T>> {
        snapshot.content::<Members>(&self.name).iter().map(|member| decode(&self.name, member)).collect()
    }
}

collection! {
    /// An [`Int`] for each key. Keys compare like the members of a [`Set`].
    IntMap<K>
}

impl<K: DeserializeOwned> IntMap<K> {
    /// Replaces the key's value.
    pub fn set<Q: Serialize + ?Sized>(&self, key: &Q, value: i64) -> Op
    where
        K: Borrow<Q>,
    {
        self.op(key, Arithmetic::Set(value))
    }

    /// Adds to the key's value, wrapping on overflow.
    pub fn add<Q: Serialize + ?Sized>(&self, key: &Q, delta: i64) -> Op
    where
        K: Borrow<Q>,
    {
        self.op(key, Arithmetic::Add(delta))
    }

    /// Multiplies the key's value, wrapping on overflow.
    pub fn mul<Q: Serialize + ?Sized>(&self, key: &Q, factor: i64) -> Op
    where
        K: Borrow<Q>,
    {
        self.op(key, Arithmetic::Mul(factor))
    }

    /// Divides the key's value, rounding toward zero. Division by zero does nothing.
    pub fn div<Q: Serialize + ?Sized>(&self, key: &Q, divisor: i64) -> Op
    where
        K: Borrow<Q>,
    {
        self.op(key, Arithmetic::Div(divisor))
    }

    /// Removes a key, if present.
    pub fn delete<Q: Serialize + ?Sized>(&self, key: &Q) -> Op
    where
        K: Borrow<Q>,
    {
        Op::new(&self.name, encode::<K, Q>(key).map(Action::IntMapDelete))
    }

    /// Returns the key's value, or 0 if it is absent.
    pub fn get<Q: Serialize + ?Sized>(&self, snapshot: &Snapshot, key: &Q) -> Result<i64>
    where
        K: Borrow<Q>,
    {
        Ok(snapshot.content::<Entries<i64>>(&self.name).get(&lookup_key(&self.name, key)?).copied().unwrap_or(0))
    }

    /// Returns the keys, ordered by their JSON text.
    pub fn keys(&self, snapshot: &Snapshot) -> Result<Vec<K>> {
        snapshot.content::<Entries<i64>>(&self.name).keys().map(|key| decode(&self.name, key)).collect()
    }

    /// Returns the keys and values, in the order of [`keys`](Self::keys).
    pub fn entries(&self, snapshot: &Snapshot) -> Result<Vec<(K, i64)>> {
        let entries = snapshot.content::<Entries<i64>>(&self.name);
        entries.iter().map(|(key, value)| Ok((decode(&self.name, key)?, *value))).collect()
    }

    fn op<Q: Serialize + ?Sized>(&self, key: &Q, op: Arithmetic) -> Op {
        Op::new(&self.name, encode::<K, Q>(key).map(|key| Action::IntMap(key, op)))
    }
}

collection! {
    /// A [`Scalar`] for each key. Keys compare like the members of a [`Set`].
    Map<K, V>
}

impl<K: DeserializeOwned, V: DeserializeOwned> Map<K, V> {
    /// Replaces the key's value.
    pub fn set<Q: Serialize + ?Sized, R: Serialize + ?Sized>(&self, key: &Q, value: &R) -> Op
    where
        K: Borrow<Q>,
        V: Borrow<R>,
    {
        Op::new(&self.name, encode::<K, Q>(key).and_then(|key| Ok(Action::MapSet(key, encode::<V, R>(value)?))))
    }

    /// Removes a key, if present.
    pub fn delete<Q: Serialize + ?Sized>(&self, key: &Q) -> Op
    where
        K: Borrow<Q>,
    {
        Op::new(&self.name, encode::<K, Q>(key).map(Action::MapDelete))
    }

    /// Returns the key's value.
    pub fn get<Q: Serialize + ?Sized>(&self, snapshot: &Snapshot, key: &Q) -> Result<Option<V>>
    where
        K: Borrow<Q>,
    {
        let entries = snapshot.content::<Entries<Json>>(&self.name);
        entries.get(&lookup_key(&self.name, key)?).map(|value| decode(&self.name, value)).transpose()
    }

    /// Returns the keys, ordered by their JSON text.
    pub fn keys(&self, snapshot: &Snapshot) -> Result<Vec<K>> {
        snapshot.content::<Entries<Json>>(&self.name).keys().map(|key| decode(&self.name, key)).collect()
    }

    /// Returns the keys and values, in the order of [`keys`](Self::keys).
    pub fn entries(&self, snapshot: &Snapshot) -> Result<Vec<(K, V)>> {
        let entries = snapshot.content::<Entries<Json>>(&self.name);
        entries.iter().map(|(key, value)| Ok((decode(&self.name, key)?, decode(&self.name, value)?))).collect()
    }
}

collection! {
    /// An append-only list. A tick may insert other writers' entries before those already visible.
    List<T>
}

impl<T: DeserializeOwned> List<T> {
    /// Adds an entry at the end.
    pub fn append<Q: Serialize + ?Sized>(&self, entry: &Q) -> Op
    where
        T: Borrow<Q>,
    {
        Op::new(&self.name, encode::<T, Q>(entry).map(Action::ListAppend))
    }

    /// Returns the entries in replay order.
    pub fn entries(&self, snapshot: &Snapshot) -> Result<Vec<T>> {
        snapshot.content::<Items>(&self.name).iter().map(|entry| decode(&self.name, entry)).collect()
    }

    /// Returns the number of entries.
    pub fn len(&self, snapshot: &Snapshot) -> usize {
        snapshot.content::<Items>(&self.name).len()
    }
}

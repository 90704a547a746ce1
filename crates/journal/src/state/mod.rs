//! The collections of a namespace, and what each op does to them.
//!
//! Ops never fail, because a writer cannot know the state that they will be replayed onto. A collection of another
//! type counts as absent: an op that stores something replaces it, and an op that removes something leaves it alone.

mod collection;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use collection::Collection;
pub(crate) use collection::{Content, Entries, Items, Members};
use serde::{Deserialize, Serialize};

use crate::format::Json;
use crate::op::{Action, Arithmetic, Change};

/// Clones share each collection until one of them changes it.
#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct State(BTreeMap<String, Arc<Collection>>);

impl State {
    /// Turns each field of a JSON object into a collection whose type is still open.
    pub fn from_legacy(bytes: &[u8]) -> serde_json::Result<Self> {
        let (text, is_malformed) = encoding_rs::UTF_8.decode_with_bom_removal(bytes);
        if is_malformed {
            return Err(serde::de::Error::custom("it is not UTF-8"));
        }
        let fields: BTreeMap<String, Json> = serde_json::from_str(&text)?;
        Ok(Self(fields.into_iter().map(|(name, value)| (name, Arc::new(Collection::Legacy(value)))).collect()))
    }

    pub fn get<C: Content>(&self, name: &str) -> Option<Cow<'_, C>> {
        C::read(self.0.get(name)?)
    }

    pub fn apply(&mut self, ops: &[Change]) {
        for Change(name, action) in ops {
            match action.clone() {
                // Does not even create the collection or the key.
                Action::Int(Arithmetic::Div(0)) | Action::IntMap(_, Arithmetic::Div(0)) => {}
                Action::ScalarSet(value) => self.put(name, value),
                Action::ScalarDelete if self.get::<Json>(name).is_none() => {}
                Action::ScalarDelete => drop(self.0.remove(name)),
                Action::Int(op) => self.upsert(name, |value| op.apply(value)),
                Action::SetAdd(member) => self.upsert(name, |set: &mut Members| set.insert(member)),
                Action::SetRemove(member) => self.update(name, |set: &mut Members| set.remove(&member)),
                Action::IntMap(key, op) => {
                    self.upsert(name, |map: &mut Entries<i64>| op.apply(map.entry(key).or_default()));
                }
                Action::IntMapDelete(key) => self.update(name, |map: &mut Entries<i64>| map.remove(&key)),
                Action::MapSet(key, value) => self.upsert(name, |map: &mut Entries<Json>| map.insert(key, value)),
                Action::MapDelete(key) => self.update(name, |map: &mut Entries<Json>| map.remove(&key)),
                Action::ListAppend(item) => self.upsert(name, |list: &mut Items| list.push(item)),
            }
        }
    }

    fn update<C: Content + Default, R>(&mut self, name: &str, change: impl FnOnce(&mut C) -> R) {
        if self.get::<C>(name).is_some() {
            self.upsert(name, change);
        }
    }

    fn upsert<C: Content + Default, R>(&mut self, name: &str, change: impl FnOnce(&mut C) -> R) {
        let mut content = self.0.remove(name).map(Arc::unwrap_or_clone).and_then(C::take).unwrap_or_default();
        change(&mut content);
        self.put(name, content);
    }

    fn put(&mut self, name: &str, content: impl Content) {
        let collection = content.wrap();
        if !collection.is_empty() {
            self.0.insert(name.to_owned(), Arc::new(collection));
        }
    }
}

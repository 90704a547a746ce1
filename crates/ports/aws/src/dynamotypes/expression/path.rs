//! Document paths, such as `a.b[2]`.

use std::fmt;
use std::sync::Arc;

use crate::dynamotypes::error::excerpt;
use crate::dynamotypes::{Item, Value};

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Path {
    pub attribute: Arc<str>,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step {
    Name(Arc<str>),
    Index(usize),
}

/// The place in a map or a list that a path names. It may be vacant.
pub(super) enum Slot<'a> {
    Map(&'a mut Item, &'a str),
    List(&'a mut Vec<Value>, usize),
}

impl Path {
    pub fn get<'a>(&self, item: &'a Item) -> Option<&'a Value> {
        self.steps.iter().try_fold(item.get(&*self.attribute)?, |value, step| match (value, step) {
            (Value::M(map), Step::Name(name)) => map.get(&**name),
            (Value::L(list), Step::Index(index)) => list.get(*index),
            _ => None,
        })
    }

    /// Returns `None` if the parent is missing or has the wrong type.
    pub fn slot<'a>(&'a self, item: &'a mut Item) -> Option<Slot<'a>> {
        self.steps.iter().try_fold(Slot::Map(item, &self.attribute), |slot, step| {
            let parent = match slot {
                Slot::Map(map, name) => map.get_mut(name)?,
                Slot::List(list, index) => list.get_mut(index)?,
            };
            match (parent, step) {
                (Value::M(map), Step::Name(name)) => Some(Slot::Map(map, name)),
                (Value::L(list), Step::Index(index)) => Some(Slot::List(list, *index)),
                _ => None,
            }
        })
    }

    /// The bytes that the last step adds to an item.
    pub fn name_bytes(&self) -> usize {
        match self.steps.last() {
            None => self.attribute.len(),
            Some(Step::Name(name)) => name.len(),
            Some(Step::Index(_)) => 0,
        }
    }
}

impl Slot<'_> {
    /// An index past the end of a list appends.
    pub fn set(self, value: Value) {
        match self {
            Self::Map(map, name) => drop(map.insert(name.into(), value)),
            Self::List(list, index) if index < list.len() => list[index] = value,
            Self::List(list, _) => list.push(value),
        }
    }

    pub fn remove(self) -> Option<Value> {
        match self {
            Self::Map(map, name) => map.remove(name),
            Self::List(list, index) => (index < list.len()).then(|| list.remove(index)),
        }
    }
}

/// As in DynamoDB's messages: `[a, b, [2]]`.
impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{}", excerpt(&self.attribute))?;
        for step in &self.steps {
            match step {
                Step::Name(name) => write!(f, ", {}", excerpt(name))?,
                Step::Index(index) => write!(f, ", [{index}]")?,
            }
        }
        f.write_str("]")
    }
}

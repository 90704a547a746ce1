//! Disjoint paths, and the part of an item that they select.

use super::path::{Path, Step};
use crate::dynamotypes::error::{Result, invalid};
use crate::dynamotypes::{Item, Value};

/// A parsed `ProjectionExpression`.
#[derive(Debug, Clone)]
pub struct Projection {
    /// Disjoint and ascending.
    paths: Vec<Path>,
}

impl Projection {
    pub(super) fn new(mut paths: Vec<Path>) -> Result<Self> {
        check_disjoint(paths.iter().collect())?;
        paths.sort();
        Ok(Self { paths })
    }

    /// The selected part of `item`. Missing paths are left out, and elements of a list keep their order.
    pub fn apply(&self, item: &Item) -> Item {
        // Iterate over the item instead of the paths, because `AttributesToGet` may name any number of attributes.
        let paths = item.keys().flat_map(|name| {
            let first = self.paths.partition_point(|path| *path.attribute < **name);
            self.paths[first..].iter().take_while(move |path| *path.attribute == **name)
        });
        assemble(paths.filter_map(|path| Some((path, path.get(item)?))).collect())
    }

    /// The top-level attribute of each path.
    pub fn attributes(&self) -> impl Iterator<Item = &str> {
        self.paths.iter().map(|path| &*path.attribute)
    }
}

/// Refuses a path that contains another, and paths that treat one value as both a map and a list.
pub(super) fn check_disjoint(paths: Vec<&Path>) -> Result<()> {
    // If any two paths collide, then so do two that are adjacent in sorted order.
    let mut order: Vec<usize> = (0..paths.len()).collect();
    order.sort_by_key(|&position| paths[position]);
    for pair in order.windows(2) {
        let one = paths[pair[0].min(pair[1])];
        let two = paths[pair[0].max(pair[1])];
        if one.attribute != two.attribute {
            continue;
        }
        let collide = match one.steps.iter().zip(&two.steps).find(|(one, two)| one != two) {
            Some((Step::Name(_), Step::Name(_)) | (Step::Index(_), Step::Index(_))) => continue,
            Some(_) => "conflict",
            None => "overlap",
        };
        return Err(invalid(format!(
            "Two document paths {collide} with each other; must remove or rewrite one of these paths; \
             path one: {one}, path two: {two}"
        )));
    }
    Ok(())
}

/// Builds an item from values at disjoint, ascending paths.
pub(super) fn assemble(leaves: Vec<(&Path, &Value)>) -> Item {
    let attributes = leaves.chunk_by(|(a, _), (b, _)| a.attribute == b.attribute);
    attributes.map(|leaves| (leaves[0].0.attribute.to_string(), subtree(leaves, 0))).collect()
}

/// Builds the value that contains `leaves`, whose paths agree in their first `depth` steps.
fn subtree(leaves: &[(&Path, &Value)], depth: usize) -> Value {
    let (path, value) = leaves[0];
    if path.steps.len() == depth {
        return value.clone();
    }
    let mut map = Item::new();
    let mut list = Vec::new();
    for leaves in leaves.chunk_by(|(a, _), (b, _)| a.steps[depth] == b.steps[depth]) {
        let child = subtree(leaves, depth + 1);
        match &leaves[0].0.steps[depth] {
            Step::Name(name) => drop(map.insert(name.to_string(), child)),
            Step::Index(_) => list.push(child),
        }
    }
    if list.is_empty() { Value::M(map) } else { Value::L(list) }
}

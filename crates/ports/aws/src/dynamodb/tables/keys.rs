//! Validates key schemas and index definitions. A `path` names a parameter in AWS's messages.

use std::collections::{BTreeMap, BTreeSet};

use super::settings::{capacity, one_of};
use crate::dynamodb::errors::invalid;
use crate::dynamodb::names::{check_length, check_name};
use crate::dynamodb::table::{Index, KeyAttribute, KeySchema, Pricing, Table};
use crate::{Error, Params, Result};

const MAX_GLOBAL_INDEXES: usize = 20;
const MAX_LOCAL_INDEXES: usize = 5;
/// The limit on the attributes of a global index's partition key, and on those of its sort key.
const MAX_GLOBAL_KEY_ATTRIBUTES: usize = 4;
/// The limit on `NonKeyAttributes`, in all indexes of a table together.
const MAX_INCLUDED_ATTRIBUTES: usize = 100;

/// The type of each attribute in `AttributeDefinitions`.
pub(super) type Types<'a> = BTreeMap<&'a str, &'a str>;

pub(super) fn attribute_name<'a>(name: &'a str, path: &str) -> Result<&'a str> {
    check_length(&name, name.len(), path, 1..=255).map(|()| name)
}

/// Formats names as AWS does.
pub(super) fn list<'a>(names: impl IntoIterator<Item = &'a str>) -> String {
    format!("[{}]", Vec::from_iter(names).join(", "))
}

pub(super) fn types(params: Params<'_>) -> Result<Types<'_>> {
    let mut types = Types::new();
    for (definition, number) in params.required_objects("AttributeDefinitions")?.into_iter().zip(1..) {
        let path = |member| format!("attributeDefinitions.{number}.member.{member}");
        let name = attribute_name(definition.required_string("AttributeName")?, &path("attributeName"))?;
        let type_name = one_of(definition.required_string("AttributeType")?, &path("attributeType"), &["B", "N", "S"])?;
        if types.insert(name, type_name).is_some_and(|earlier| earlier != type_name) {
            return Err(Error::validation("Cannot have two attributes with the same name"));
        }
    }
    Ok(types)
}

/// The names in a key schema, and how many of them form the partition key.
fn key_names<'a>(params: Params<'a>, path: &str, max_per_part: usize) -> Result<(Vec<&'a str>, usize)> {
    let mut names = Vec::new();
    let mut roles = Vec::new();
    let mut shown = Vec::new();
    for (element, number) in params.required_objects("KeySchema")?.into_iter().zip(1..=2 * max_per_part + 1) {
        let path = |member| format!("{path}.{number}.member.{member}");
        let name = attribute_name(element.required_string("AttributeName")?, &path("attributeName"))?;
        let role = one_of(element.required_string("KeyType")?, &path("keyType"), &["HASH", "RANGE"])?;
        shown.push(format!("KeySchemaElement(attributeName={name}, keyType={role})"));
        names.push(name);
        roles.push(role);
    }
    check_length(&list(shown.iter().map(String::as_str)), names.len(), path, 1..=2 * max_per_part)?;
    let hashed = roles.iter().take(max_per_part).take_while(|role| **role == "HASH").count();
    let is_misordered = roles[hashed..].contains(&"HASH") || names.len() - hashed > max_per_part;
    Err(Error::validation(match (hashed, is_misordered) {
        (0, _) => "Invalid KeySchema: The first KeySchemaElement is not a HASH key type",
        (_, true) if max_per_part == 1 => "Invalid KeySchema: The second KeySchemaElement is not a RANGE key type",
        (_, true) => "Invalid KeySchema: Expected at most 4 HASH elements, followed by at most 4 RANGE elements",
        _ if BTreeSet::from_iter(&names).len() < names.len() => {
            "Both the Hash Key and the Range Key element in the KeySchema have the same name"
        }
        _ => return Ok((names, hashed)),
    }))
}

fn typed(names: Vec<&str>, hashed: usize, types: &Types<'_>) -> Result<KeySchema> {
    let attribute = |&name: &&str| Some(KeyAttribute { name: name.into(), type_name: (*types.get(name)?).into() });
    let Some(mut partition) = names.iter().map(attribute).collect::<Option<Vec<_>>>() else {
        return Err(invalid(format_args!(
            "Some index key attributes are not defined in AttributeDefinitions. Keys: {}, AttributeDefinitions: {}",
            list(names),
            list(types.keys().copied())
        )));
    };
    Ok(KeySchema { sort: partition.split_off(hashed), partition })
}

pub(super) fn table_key(params: Params<'_>, types: &Types<'_>) -> Result<KeySchema> {
    let (names, hashed) = key_names(params, "keySchema", 1)?;
    if names.len() > types.len() {
        return Err(Error::validation("Invalid KeySchema: Some index key attribute have no definition"));
    }
    typed(names, hashed, types)
}

/// Adds the index that `params` define, in a new section.
pub(super) fn add_index<'a>(
    table: &'a mut Table,
    params: Params<'_>,
    path: &str,
    is_global: bool,
    types: &Types<'_>,
) -> Result<&'a mut Index> {
    let max_per_part = if is_global { MAX_GLOBAL_KEY_ATTRIBUTES } else { 1 };
    table.last_section += 1;
    let name = check_name(params.required_string("IndexName")?, &format!("{path}.indexName"))?;
    let (names, hashed) = key_names(params, &format!("{path}.keySchema"), max_per_part)?;
    let mut index = Index {
        name: name.into(),
        section: table.last_section,
        is_global,
        key: typed(names, hashed, types)?,
        included: included(params.required_object("Projection")?, &format!("{path}.projection"))?,
        is_backfilling: false,
        capacity: capacity(params)?,
        pricing: Pricing::default(),
    };
    index.pricing.update(params);
    check_fit(table, &index).map_err(invalid)?;
    table.indexes.push(index);
    Ok(table.indexes.last_mut().expect("an index was added"))
}

fn included(projection: Params<'_>, path: &str) -> Result<Option<Vec<String>>> {
    let kind = projection.string("ProjectionType")?.ok_or_else(|| invalid("Unknown ProjectionType: null"))?;
    one_of(kind, &format!("{path}.projectionType"), &["ALL", "INCLUDE", "KEYS_ONLY"])?;
    let names = projection.strings("NonKeyAttributes")?.unwrap_or_default();
    let path = format!("{path}.nonKeyAttributes");
    match (kind, names.is_empty()) {
        ("ALL", true) => Ok(None),
        ("KEYS_ONLY", true) | ("INCLUDE", false) => {
            // Copy at most one name more than the limit, which is enough for `check_fit` to refuse the index.
            let names = names.into_iter().take(MAX_INCLUDED_ATTRIBUTES + 1);
            names.map(|name| Ok(attribute_name(name, &path)?.to_owned())).collect::<Result<_>>().map(Some)
        }
        (_, true) => Err(invalid("ProjectionType is INCLUDE, but NonKeyAttributes is not specified")),
        (_, false) => Err(invalid(format_args!("ProjectionType is {kind}, but NonKeyAttributes is specified"))),
    }
}

/// Checks a new index against the table and its other indexes.
fn check_fit(table: &Table, index: &Index) -> Result<(), String> {
    let Index { name, key, is_global, .. } = index;
    let (kind, limit) = if *is_global { ("Global", MAX_GLOBAL_INDEXES) } else { ("Local", MAX_LOCAL_INDEXES) };
    let is_retyped = |old: &&KeyAttribute| key.attributes().any(|new| new.name == old.name && new != *old);
    let included = table.indexes.iter().chain([index]).filter_map(|index| index.included.as_ref()).flatten();
    if table.index(name).is_some() {
        Err(format!("Duplicate index name: {name}"))
    } else if table.indexes.iter().filter(|other| other.is_global == *is_global).count() >= limit {
        Err(format!("{kind}SecondaryIndex count exceeds the per-table limit of {limit}"))
    } else if included.count() > MAX_INCLUDED_ATTRIBUTES {
        Err(format!("Number of projected attributes in all indexes exceeds limit of {MAX_INCLUDED_ATTRIBUTES}"))
    } else if let Some(old) = table.key_attributes().into_iter().find(is_retyped) {
        Err(format!("Attributes cannot be redefined. {} already has the type {}", old.name, old.type_name))
    } else if *is_global {
        Ok(())
    } else if table.key.sort.is_empty() {
        Err("Table KeySchema does not have a range key, which is required when specifying a LocalSecondaryIndex".into())
    } else if key.sort.is_empty() {
        Err(format!("Index KeySchema does not have a range key for index: {name}"))
    } else if key.partition != table.key.partition {
        Err(format!("Index KeySchema does not have the same leading hash key as table KeySchema for index: {name}"))
    } else {
        Ok(())
    }
}

//! The conditions, update and projection of a request, as expressions or as the parameters that predate them.

use std::borrow::Cow;

use super::bulky::{self, VALUES};
use super::request::{check_count, choice};
use crate::dynamotypes::legacy::{self, Join};
use crate::dynamotypes::{Condition, KeyCondition, Placeholders, Projection, Update};
use crate::{Error, Params, Result};

const LEGACY: [&str; 6] =
    ["AttributesToGet", "AttributeUpdates", "Expected", "QueryFilter", "ScanFilter", "ConditionalOperator"];
const EXPRESSIONS: [&str; 5] =
    ["ProjectionExpression", "UpdateExpression", "ConditionExpression", "FilterExpression", "KeyConditionExpression"];

type Parsed<T> = Result<T, crate::dynamotypes::Error>;

/// The expressions of one request, which share their placeholders.
pub(super) struct Expressions<'a> {
    params: Params<'a>,
    placeholders: Placeholders,
}

impl<'a> Expressions<'a> {
    pub fn of(params: Params<'a>) -> Result<Self> {
        check_unmixed(params, &LEGACY, &EXPRESSIONS)?;
        let names = params.get("ExpressionAttributeNames");
        let placeholders = match bulky::text_of(params, VALUES) {
            Some(text) => Placeholders::with_text(names, text),
            None => Placeholders::new(names, params.get(VALUES)),
        };
        Ok(Self { params, placeholders: placeholders? })
    }

    pub fn projection(&mut self) -> Result<Option<Projection>> {
        let Some(names) = self.params.strings("AttributesToGet")? else {
            return self.parse("ProjectionExpression", Placeholders::projection);
        };
        check_count(names.len(), "attributesToGet", usize::MAX)?;
        Ok(Some(legacy::projection(&names)?))
    }

    pub fn update(&mut self) -> Result<Option<Update>> {
        let translated = self.translate("AttributeUpdates", legacy::update)?.flatten();
        Ok(translated.or(self.parse("UpdateExpression", Placeholders::update)?))
    }

    pub fn condition(&mut self) -> Result<Option<Condition>> {
        Ok(self.legacy_condition("Expected")?.or(self.parse("ConditionExpression", Placeholders::condition)?))
    }

    pub fn filter(&mut self, legacy_name: &str) -> Result<Option<Condition>> {
        Ok(self.legacy_condition(legacy_name)?.or(self.parse("FilterExpression", Placeholders::filter)?))
    }

    pub fn key_condition(&mut self) -> Result<KeyCondition> {
        // The other expressions are older than `KeyConditionExpression`, so they may accompany `KeyConditions`.
        check_unmixed(self.params, &["KeyConditions"], &["KeyConditionExpression"])?;
        let translated = self.translate("KeyConditions", legacy::key_condition)?;
        translated.or(self.parse("KeyConditionExpression", Placeholders::key_condition)?).ok_or_else(|| {
            Error::validation("Either the KeyConditions or KeyConditionExpression parameter must be specified")
        })
    }

    /// Refuses unused placeholders.
    pub fn finish(self) -> Result<()> {
        Ok(self.placeholders.finish()?)
    }

    fn legacy_condition(&self, name: &str) -> Result<Option<Condition>> {
        let join = choice(self.params, "ConditionalOperator", &[("AND", Join::And), ("OR", Join::Or)])?;
        let condition = self.translate(name, |text| legacy::condition(text, join.unwrap_or(Join::And)))?.flatten();
        if join.is_some() && condition.is_none() {
            return Err(Error::validation(format!("ConditionalOperator cannot be used without {name}")));
        }
        Ok(condition)
    }

    fn parse<T>(&mut self, name: &str, parser: fn(&mut Placeholders, &str) -> Parsed<T>) -> Result<Option<T>> {
        Ok(self.params.string(name)?.map(|text| parser(&mut self.placeholders, text)).transpose()?)
    }

    /// Translates the legacy parameter `name` from its JSON text. If its value is a string, the port has left it
    /// unparsed.
    fn translate<T>(&self, name: &str, translate: impl Fn(&str) -> Parsed<T>) -> Result<Option<T>> {
        let text = self.params.get(name).map(|json| json.as_str().map_or_else(|| json.to_string().into(), Cow::from));
        Ok(text.map(|text| translate(&text)).transpose()?)
    }
}

fn check_unmixed(params: Params<'_>, legacy: &[&str], expressions: &[&str]) -> Result<()> {
    let is_present = |name: &&str| params.get(name).is_some();
    if !legacy.iter().any(is_present) || !expressions.iter().any(is_present) {
        return Ok(());
    }
    let list = |names: &[&str]| Vec::from_iter(names.iter().copied().filter(is_present)).join(", ");
    Err(Error::validation(format!(
        "Can not use both expression and non-expression parameters in the same request: Non-expression parameters: \
         {{{}}} Expression parameters: {{{}}}",
        list(legacy),
        list(expressions)
    )))
}

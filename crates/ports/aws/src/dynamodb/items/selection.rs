//! Which items of a page the client wants, and which of their attributes.

use super::expressions::Expressions;
use super::request::{choice, numbered};
use super::response::{Text, projected};
use crate::dynamodb::errors::invalid;
use crate::dynamodb::table::{Index, Table};
use crate::dynamotypes::{Condition, Item, Projection};
use crate::{Error, Params, Result};

#[derive(Clone, Copy, PartialEq)]
enum Select {
    Specific,
    Count,
    All,
    AllProjected,
}

pub(super) struct Selection {
    pub filter: Option<Condition>,
    select: Select,
    projection: Option<Projection>,
}

impl Selection {
    pub fn parse(params: Params<'_>, expressions: &mut Expressions<'_>, legacy_filter: &str) -> Result<Self> {
        let options = [
            ("SPECIFIC_ATTRIBUTES", Select::Specific),
            ("COUNT", Select::Count),
            ("ALL_ATTRIBUTES", Select::All),
            ("ALL_PROJECTED_ATTRIBUTES", Select::AllProjected),
        ];
        let filter = expressions.filter(legacy_filter)?;
        let projection = expressions.projection()?;
        let refuse = |message: &str| Err(numbered(Error::validation(message)));
        let source = if params.get("AttributesToGet").is_some() { "AttributesToGet" } else { "ProjectionExpression" };
        let conflict = |with| refuse(&format!("Cannot specify the {source} when choosing to get {with}"));
        let select = match (choice(params, "Select", &options)?, &projection) {
            (None | Some(Select::Specific), Some(_)) => Ok(Select::Specific),
            (Some(Select::Count), Some(_)) => conflict("only the Count"),
            (Some(_), Some(_)) => conflict(params.required_string("Select")?),
            (Some(Select::Specific), None) => refuse(
                "Must specify the AttributesToGet or ProjectionExpression when choosing to get SPECIFIC_ATTRIBUTES",
            ),
            (Some(Select::AllProjected), None) if params.get("IndexName").is_none() => {
                refuse("ALL_PROJECTED_ATTRIBUTES can be used only when Querying using an IndexName")
            }
            (select, None) => Ok(select.unwrap_or(Select::AllProjected)),
        }?;
        Ok(Self { filter, select, projection })
    }

    pub fn has_items(&self) -> bool {
        self.select != Select::Count
    }

    /// Whether each row of `index` needs its item from the table. Only a local index allows that.
    pub fn needs_fetch(&self, table: &Table, index: &Index) -> Result<bool> {
        if index.included.is_none() {
            return Ok(false);
        }
        let wanted = self.projection.iter().flat_map(Projection::attributes);
        let mut missing = Vec::from_iter(wanted.filter(|name| !table.projects(index, name)));
        let name = &index.name;
        missing.dedup();
        if !index.is_global {
            let mut tested = self.filter.iter().flat_map(Condition::attributes);
            return Ok(self.select == Select::All
                || !missing.is_empty()
                || tested.any(|name| !table.projects(index, name)));
        }
        if self.select == Select::All {
            return Err(invalid(format_args!(
                "Select type ALL_ATTRIBUTES is not supported for global secondary index {name} because its projection \
                 type is not ALL"
            )));
        }
        if !missing.is_empty() {
            return Err(invalid(format_args!(
                "Global secondary index {name} does not project [{}]",
                missing.join(", ")
            )));
        }
        Ok(false)
    }

    /// Renders a row's `entry`, or the `item` that was fetched for it.
    pub fn render(&self, entry: &Item, item: &Item) -> Option<Text> {
        let source = if self.select == Select::AllProjected { entry } else { item };
        self.has_items().then(|| projected(source, self.projection.as_ref()))
    }
}

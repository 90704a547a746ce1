//! The XML of a bucket's lifecycle rules. Their only action is `AbortIncompleteMultipartUpload`.

use std::collections::BTreeSet;

use super::document::Element;
use super::xml::Xml;
use crate::error::{Error, Result};
use crate::store::records::AbortRule;

pub(crate) const ROOT: &str = "LifecycleConfiguration";
/// A header of the configuration, and its two values. Terraform sends it, and waits until it reads it back.
pub(crate) const MINIMUM_SIZE: &str = "x-amz-transition-default-minimum-object-size";
pub(crate) const MINIMUM_SIZES: [&str; 2] = ["all_storage_classes_128K", "varies_by_storage_class"];
const ACTION: &str = "AbortIncompleteMultipartUpload";
const MAX_RULES: usize = 1_000;
const MAX_ID_CHARS: usize = 255;

pub(crate) fn read(document: &Element) -> Result<Vec<AbortRule>> {
    let rules: Vec<_> = document.rules("Rule", MAX_RULES)?.iter().map(read_rule).collect::<Result<_>>()?;
    let are_unique = BTreeSet::from_iter(rules.iter().map(|rule| &rule.id)).len() == rules.len();
    if are_unique { Ok(rules) } else { Err(Error::argument("two rules have the same ID")) }
}

fn read_rule(element: &Element) -> Result<AbortRule> {
    element.allow_only(&["ID", "Filter", "Prefix", "Status", ACTION])?;
    let has_filter = element.all("Filter").next().is_some();
    if has_filter == element.optional("Prefix")?.is_some() {
        return Err(Error::xml("Rule takes either a Filter or a Prefix"));
    }
    let scope = if has_filter { element.child("Filter")? } else { element };
    if has_filter {
        scope.allow_only(&["Prefix"])?;
    }
    let is_enabled = match element.required("Status")?.trim() {
        "Enabled" => true,
        "Disabled" => false,
        _ => return Err(Error::xml("Status must be Enabled or Disabled")),
    };
    let days = element.child(ACTION)?.required("DaysAfterInitiation")?.trim().parse().ok().filter(|days| *days > 0);
    let days = days.ok_or_else(|| Error::argument("DaysAfterInitiation must be a positive integer"))?;
    let id = element.optional("ID")?.filter(|id| !id.is_empty());
    let id = id.map_or_else(|| format!("{:032x}", rand::random::<u128>()), str::to_owned);
    if id.chars().count() > MAX_ID_CHARS || id.contains(char::is_control) {
        return Err(Error::argument(format!("a rule's ID has at most {MAX_ID_CHARS} printable characters")));
    }
    Ok(AbortRule { id, prefix: scope.optional("Prefix")?.map(str::to_owned), has_filter, is_enabled, days })
}

pub(crate) fn write<'a>(xml: &'a mut Xml, rules: &[AbortRule]) -> &'a mut Xml {
    for rule in rules {
        xml.open("Rule").text("ID", &rule.id);
        match rule.has_filter {
            true => xml.open("Filter").optional("Prefix", rule.prefix.as_ref()).close(),
            false => xml.optional("Prefix", rule.prefix.as_ref()),
        };
        xml.text("Status", if rule.is_enabled { "Enabled" } else { "Disabled" });
        xml.open(ACTION).text("DaysAfterInitiation", rule.days).close().close();
    }
    xml
}

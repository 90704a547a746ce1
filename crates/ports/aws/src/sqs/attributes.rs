//! The attributes of a message: their JSON, their rules and their digest.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::sqs::digest;
use crate::sqs::request::check_text;
use crate::sqs::rows::Attribute;
use crate::{Error, Params, Result};

const MAX_ATTRIBUTES: usize = 10;
/// The longest attribute name, and also the longest data type.
const MAX_NAME_BYTES: usize = 256;
const MAX_TRACE_BYTES: usize = 4096;
pub(crate) const TRACE_HEADER: &str = "AWSTraceHeader";
/// The service copies this HTTP header into the request's body under the same name, so that a forwarded request keeps
/// it.
pub(crate) const TRACE_MEMBER: &str = "X-Amzn-Trace-Id";

/// Reads `MessageAttributes`, in order of their names.
pub(crate) fn parse(message: Params) -> Result<Vec<Attribute>> {
    let Some(members) = message.object("MessageAttributes")?.map(Params::members) else { return Ok(Vec::new()) };
    if members.len() > MAX_ATTRIBUTES {
        return Err(Error::validation(format!(
            "Number of message attributes [{}] exceeds the allowed maximum [{MAX_ATTRIBUTES}].",
            members.len()
        )));
    }
    let mut attributes =
        members.iter().map(|(name, value)| Attribute::parse(name, value)).collect::<Result<Vec<_>>>()?;
    attributes.sort_by(|a, b| a.name.cmp(&b.name));
    Ok(attributes)
}

/// Reads `MessageSystemAttributes`, which can hold only the trace header.
pub(crate) fn parse_system(message: Params) -> Result<Vec<Attribute>> {
    let members = message.object("MessageSystemAttributes")?.into_iter().flat_map(Params::members);
    let parse = |(name, value): (&String, &Value)| match Attribute::parse(name, value)? {
        trace if name == TRACE_HEADER && trace.data_type == "String" && trace.value.len() <= MAX_TRACE_BYTES => {
            Ok(trace)
        }
        _ => Err(Error::validation(format!(
            "The only message system attribute is {TRACE_HEADER}, a String of at most {MAX_TRACE_BYTES} bytes."
        ))),
    };
    members.map(parse).collect()
}

/// The request's `X-Amzn-Trace-Id`, as a system attribute. An invalid one is ignored instead of failing the send,
/// because a proxy may have added it.
pub(crate) fn request_trace(request: Params) -> Option<Attribute> {
    let text = request.get(TRACE_MEMBER)?.as_str()?;
    let is_usable = (1..=MAX_TRACE_BYTES).contains(&text.len()) && check_text(text).is_ok();
    is_usable.then(|| Attribute {
        name: TRACE_HEADER.into(),
        data_type: "String".into(),
        value: text.to_owned().into(),
    })
}

/// The digest that SDKs verify. `attributes` must be in order of their names.
pub(crate) fn md5(attributes: &[Attribute]) -> String {
    let mut bytes = Vec::new();
    let append = |bytes: &mut Vec<u8>, field: &[u8]| {
        bytes.extend((field.len() as u32).to_be_bytes());
        bytes.extend_from_slice(field);
    };
    for attribute in attributes {
        append(&mut bytes, attribute.name.as_bytes());
        append(&mut bytes, attribute.data_type.as_bytes());
        bytes.push(if attribute.is_binary() { 2 } else { 1 });
        append(&mut bytes, &attribute.value);
    }
    digest::md5(&bytes)
}

impl Attribute {
    fn parse(name: &str, value: &Value) -> Result<Self> {
        check_name(name)?;
        let invalid = |problem: &str| Error::validation(format!("The message attribute '{name}' {problem}."));
        let params = Params::of(value, "a message attribute")?;
        for list in ["StringListValues", "BinaryListValues"] {
            if params.list(list)?.is_some_and(|values| !values.is_empty()) {
                return Err(Error::unsupported("list values in message attributes"));
            }
        }
        let data_type = params.string("DataType")?.unwrap_or_default();
        check_text(data_type)?;
        let base = data_type.split('.').next().filter(|_| data_type.len() <= MAX_NAME_BYTES);
        let field = |name| params.string(name).map(|text| text.filter(|text| !text.is_empty()));
        let value: Vec<u8> = match (base, field("StringValue")?, field("BinaryValue")?) {
            (Some("Number"), Some(text), None) if !text.parse().is_ok_and(f64::is_finite) => {
                return Err(invalid("has a value that is not a number"));
            }
            (Some("String" | "Number"), Some(text), None) => check_text(text).map(|()| text.into())?,
            (Some("Binary"), None, Some(text)) => STANDARD.decode(text).map_err(|_| invalid("is not valid Base64"))?,
            (Some("String" | "Number" | "Binary"), ..) => {
                return Err(invalid("must contain exactly one non-empty value, which matches its type"));
            }
            _ => {
                return Err(invalid(
                    "has an invalid message attribute type, the set of supported type prefixes is Binary, Number, and String",
                ));
            }
        };
        Ok(Self { name: name.into(), data_type: data_type.into(), value: value.into() })
    }

    fn is_binary(&self) -> bool {
        self.data_type.starts_with("Binary")
    }

    /// What the attribute adds to the size of its message.
    pub fn bytes(&self) -> usize {
        self.name.len() + self.data_type.len() + self.value.len()
    }

    /// Whether an element of `MessageAttributeNames` selects the attribute.
    pub fn matches(&self, pattern: &str) -> bool {
        ["All", "*", &self.name].contains(&pattern)
            || pattern.strip_suffix(".*").is_some_and(|prefix| self.name.starts_with(prefix))
    }

    pub fn to_json(&self) -> Value {
        match self.is_binary() {
            true => json!({"DataType": self.data_type, "BinaryValue": STANDARD.encode(&self.value)}),
            false => json!({"DataType": self.data_type, "StringValue": String::from_utf8_lossy(&self.value)}),
        }
    }
}

/// Validates an attribute's name. Like AWS, and despite its documentation, this accepts non-ASCII letters. Those beyond
/// U+FFFF are refused, because SDKs would sort them differently for the digest.
fn check_name(name: &str) -> Result<()> {
    let is_reserved = |(first, _): (&str, &str)| ["aws", "amazon"].iter().any(|word| first.eq_ignore_ascii_case(word));
    let rule = if !(1..=MAX_NAME_BYTES).contains(&name.len()) {
        "must be 1 to 256 bytes long"
    } else if !name.chars().all(|c| c.is_alphanumeric() && c.len_utf16() == 1 || "_-.".contains(c)) {
        "can contain letters, digits, underscore (_), hyphen (-), and period (.) characters"
    } else if name.split('.').any(str::is_empty) {
        "cannot have a leading, trailing or repeated period"
    } else if name.split_once('.').is_some_and(is_reserved) {
        "cannot start with 'AWS.' or 'Amazon.'"
    } else {
        return Ok(());
    };
    Err(Error::validation(format!("The message attribute name '{name:.256}' is invalid. Attribute name {rule}.")))
}

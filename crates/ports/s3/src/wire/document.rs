//! Reads the XML of a request into a bounded tree. White space counts, since a key may start or end with it.

use quick_xml::Reader;
use quick_xml::escape::resolve_xml_entity;
use quick_xml::events::Event;

use crate::error::{Error, Result};
use crate::store::MAX_PARTS;

/// The depth of a tag's key in a lifecycle rule's filter.
const MAX_DEPTH: usize = 6;
/// Enough for the longest `CompleteMultipartUpload`, in which each part has a number, an ETag and a checksum.
const MAX_ELEMENTS: usize = 5 * MAX_PARTS as usize;

#[derive(Default)]
pub(crate) struct Element {
    /// Without its namespace.
    pub name: String,
    pub text: String,
    pub children: Vec<Element>,
}

impl Element {
    /// The most memory that a text of `bytes` takes together with its tree, whose strings and lists grow by doubling.
    pub fn memory_bytes(bytes: usize) -> usize {
        3 * bytes + MAX_ELEMENTS.min(bytes / "<a/>".len()) * 2 * size_of::<Self>()
    }

    pub fn parse(text: &[u8], root: &str) -> Result<Self> {
        let mut reader = Reader::from_str(str::from_utf8(text).map_err(Error::xml)?);
        reader.config_mut().expand_empty_elements = true;
        let mut current = Self::default();
        let mut parents = Vec::new();
        let mut elements = 0;
        loop {
            match reader.read_event().map_err(Error::xml)? {
                Event::Start(start) if parents.len() < MAX_DEPTH && elements < MAX_ELEMENTS => {
                    parents.push(std::mem::take(&mut current));
                    current.name = start.local_name().into_inner().to_owned();
                    elements += 1;
                }
                Event::Start(_) | Event::Empty(_) => return Err(Error::xml("it has too many elements or levels")),
                Event::End(_) => {
                    let mut parent = parents.pop().ok_or_else(|| Error::xml("an end tag has no start"))?;
                    current.children.shrink_to_fit();
                    parent.children.push(current);
                    current = parent;
                }
                // Skip XML's normalization of line ends. Turning a carriage return into a line feed would name another
                // key.
                Event::Text(text) => current.text.push_str(&text),
                Event::CData(text) => current.text.push_str(&text),
                Event::GeneralRef(name) => match name.resolve_char_ref().map_err(Error::xml)? {
                    Some(character) => current.text.push(character),
                    None => current.text += resolve_xml_entity(&name).ok_or_else(|| Error::xml("unknown entity"))?,
                },
                Event::DocType(_) => return Err(Error::xml("it has a DOCTYPE")),
                Event::Comment(_) | Event::Decl(_) | Event::PI(_) => {}
                Event::Eof => break,
            }
        }
        let is_whole = parents.is_empty() && current.children.len() == 1 && current.text.trim().is_empty();
        let found = current.children.pop().filter(|found| is_whole && found.name == root);
        found.ok_or_else(|| Error::xml(format_args!("it must be one whole element {root}")))
    }

    pub fn all(&self, name: &'static str) -> impl Iterator<Item = &Self> {
        self.children.iter().filter(move |child| child.name == name)
    }

    pub fn child(&self, name: &'static str) -> Result<&Self> {
        let mut all = self.all(name);
        let only = all.next().filter(|_| all.next().is_none());
        only.ok_or_else(|| Error::xml(format_args!("{} takes one {name}", self.name)))
    }

    pub fn optional(&self, name: &'static str) -> Result<Option<&str>> {
        let mut all = self.all(name);
        match (all.next(), all.next()) {
            (None, _) => Ok(None),
            (Some(only), None) if only.children.is_empty() => Ok(Some(&only.text)),
            _ => Err(Error::xml(format_args!("{} takes one {name} with only text", self.name))),
        }
    }

    pub fn required(&self, name: &'static str) -> Result<&str> {
        self.optional(name)?.ok_or_else(|| Error::xml(format_args!("{} lacks {name}", self.name)))
    }

    /// The rules of a configuration, which has 1 to `max` children, all called `name`.
    pub fn rules(&self, name: &str, max: usize) -> Result<&[Self]> {
        self.allow_only(&[name])?;
        if !(1..=max).contains(&self.children.len()) {
            return Err(Error::xml(format!("{} takes 1 to {max} rules", self.name)));
        }
        Ok(&self.children)
    }

    /// Refuses any child that is not in `names`. It could be a condition, which must not be silently ignored.
    pub fn allow_only(&self, names: &[&str]) -> Result<()> {
        match self.children.iter().find(|child| !names.contains(&child.name.as_str())) {
            Some(other) => Err(Error::unsupported(format_args!("{} in {}", other.name, self.name))),
            None => Ok(()),
        }
    }
}

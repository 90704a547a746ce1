//! Rows of JSON: one object a line, one object of rows, or a sequence of arrays, indented objects and etcdctl responses.
//!
//! A syntax error spoils only its line in JSON lines. Elsewhere it hides where the next row starts, so reading stops.

mod consul;
mod entries;
mod etcd;
mod frame;
mod object;

use object::{Object, describe};
use serde::de::IgnoredAny;

use crate::input::Input;
use crate::item::{Items, Parsed, refused};
use crate::{Error, Layout, expiry};

/// An object with more members may be a dictionary that has the words `key` and `value`.
const MAX_USUAL_FIELDS: usize = 100;

#[derive(Clone, Copy)]
enum State {
    /// Before a value of any shape.
    Start,
    /// In JSON lines, until the end of the file.
    Lines,
    /// In an array of rows.
    Array { first: bool, etcd: bool },
    /// Between the members of an etcdctl response.
    Response { first: bool },
    /// In an object whose members are rows.
    Entries { first: bool },
}

pub struct Json {
    input: Input,
    layout: Layout,
    state: State,
    /// Whether an object or array has begun.
    has_begun: bool,
    etcd: etcd::Export,
    consul: consul::Export,
}

impl Json {
    pub fn new(input: Input, layout: &Layout) -> Self {
        Self {
            input,
            layout: layout.clone(),
            state: State::Start,
            has_begun: false,
            etcd: etcd::Export::default(),
            consul: consul::Export::default(),
        }
    }

    /// Reads at most one row. Returns false at the end of the file.
    pub fn advance(&mut self, items: &mut Items) -> Result<bool, Error> {
        let next = frame::skip_space(&mut self.input)?;
        self.state = match self.state {
            State::Start | State::Lines if next.is_none() => {
                return if self.layout.etcd { Ok(false) } else { self.etcd.check_has_values().map(|()| false) };
            }
            State::Start => self.start(items)?,
            State::Lines => self.line(items).map(|()| State::Lines)?,
            State::Array { etcd, .. } if next == Some(b']') => {
                self.input.consume(1);
                if etcd { State::Response { first: false } } else { State::Start }
            }
            State::Array { first, etcd } => {
                if !first {
                    frame::expect(&mut self.input, b',')?;
                }
                self.element(etcd, items)?;
                State::Array { first: false, etcd }
            }
            State::Response { first } => match etcd::seek_keys(&mut self.input, first, items)? {
                true => State::Array { first: true, etcd: true },
                false => State::Start,
            },
            State::Entries { .. } if next == Some(b'}') => {
                self.input.consume(1);
                if !self.layout.entries && frame::skip_space(&mut self.input)?.is_some() {
                    let why = "text follows the object; pass --entries if the members of several objects are rows";
                    return Err(refused(self.input.line(), why));
                }
                State::Start
            }
            State::Entries { first } => {
                if !first {
                    frame::expect(&mut self.input, b',')?;
                }
                entries::read(&mut self.input, &self.layout, items)?;
                State::Entries { first: false }
            }
        };
        Ok(true)
    }

    fn start(&mut self, items: &mut Items) -> Result<State, Error> {
        let input = &mut self.input;
        let may_be_flat =
            !self.has_begun && !self.layout.etcd && !self.layout.has_columns() && input.text().starts_with(b"{");
        self.has_begun |= matches!(input.text(), [b'{' | b'[', ..]);
        if self.layout.entries || (may_be_flat && entries::starts_here(input, &self.layout, items)?) {
            return frame::expect(input, b'{').map(|()| State::Entries { first: true });
        }
        if self.layout.etcd || (self.layout.key.is_none() && etcd::starts_here(input)?) {
            return frame::expect(input, b'{').map(|()| State::Response { first: true });
        }
        if frame::starts_array(input)? {
            input.consume(1);
            return Ok(State::Array { first: true, etcd: false });
        }
        if frame::starts_like(input, b"{\n\"")? || frame::starts_like(input, b"{\r\"")? {
            return self.element(false, items).map(|()| State::Start);
        }
        // A title or a comment says nothing about the shape of what follows.
        let next = if input.text().starts_with(b"{") { State::Lines } else { State::Start };
        self.line(items).map(|()| next)
    }

    fn line(&mut self, items: &mut Items) -> Result<(), Error> {
        let end = self.input.line_end(0)?;
        let row = match frame::check_depth(&self.input.text()[..end]) {
            Ok(()) => self.row(end, items)?,
            Err(why) => Err(why),
        };
        items.expiring_row(self.input.line(), row);
        self.input.consume(end);
        Ok(())
    }

    /// Reads a row that may span lines.
    fn element(&mut self, etcd: bool, items: &mut Items) -> Result<(), Error> {
        let end = frame::value(&mut self.input)?;
        let line = self.input.line();
        let row = match etcd {
            true => self.etcd.row(&self.input.text()[..end], line, self.layout.drop_expiry),
            false => self.row(end, items)?,
        };
        if row.is_err() {
            let text = &self.input.text()[..end];
            serde_json::from_slice::<IgnoredAny>(text).map_err(|error| refused(line, describe(&error)))?;
        }
        items.expiring_row(line, row);
        self.input.consume(end);
        Ok(())
    }

    /// The inner error spoils only this row.
    fn row(&mut self, end: usize, items: &mut Items) -> Result<Parsed, Error> {
        let text = &self.input.text()[..end];
        let object = Object::parse(text, self.layout.names());
        if let Ok(object) = &object
            && let Some(name) = object.unread_expiry()
            && !self.layout.drop_expiry
            && object.row().is_ok()
        {
            return Err(refused(self.input.line(), expiry::refusal("field", name)));
        }
        let has_flags = object.as_ref().is_ok_and(|object| object.has_flags);
        match object.and_then(|object| self.fields(&object, items)) {
            Ok((key, value, expire_at)) if !self.layout.raw && !self.layout.has_columns() => {
                // Consul writes an array. The same fields in JSON lines may be another program's plain text.
                let entry = if has_flags && matches!(self.state, State::Array { .. }) {
                    consul::Entry::parse(text)
                } else {
                    None
                };
                let has_other_fields = has_flags && entry.is_none();
                let decoded = self.consul.value(entry, self.input.line(), items)?;
                if has_other_fields {
                    consul::warn_if_encoded(&value, self.input.line(), items);
                }
                Ok(Ok((key, decoded.unwrap_or(value), expire_at)))
            }
            row => Ok(row),
        }
    }

    fn fields(&self, object: &Object<'_>, items: &mut Items) -> Parsed {
        if object.members > MAX_USUAL_FIELDS && !self.layout.has_columns() {
            items.warn(self.input.line(), "this large object is read as one row; pass --entries if each member is one");
        }
        if object.has_revision && self.layout.key.is_none() {
            let why = "this looks like a key from etcd, but base64 is decoded only in etcdctl's whole output";
            items.warn(self.input.line(), why);
        }
        if object.has_nested_key() {
            let why = "the key is an object or array, stored as its text; in pandas, export with orient=\"records\"";
            items.warn(self.input.line(), why);
        }
        let (key, value) = object
            .row()
            .map_err(|why| if object.has_kvs { format!("{why}, and --etcd reads etcdctl's output") } else { why })?;
        Ok((key, value, if self.layout.drop_expiry { None } else { object.expiry()? }))
    }
}

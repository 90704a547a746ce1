//! Rows of JSON: one object a line, or a sequence of arrays, indented objects and etcdctl responses.
//!
//! A syntax error spoils only its line in JSON lines. Elsewhere it hides where the next row starts, so reading stops.

mod etcd;
mod frame;
mod object;

use object::{Object, describe};
use serde::de::IgnoredAny;

use crate::input::Input;
use crate::item::{Items, refused};
use crate::{Error, Layout};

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
}

pub struct Json {
    input: Input,
    layout: Layout,
    state: State,
    export: etcd::Export,
}

impl Json {
    pub fn new(input: Input, layout: &Layout) -> Self {
        Self { input, layout: layout.clone(), state: State::Start, export: etcd::Export::default() }
    }

    /// Reads at most one row. Returns false at the end of the file.
    pub fn advance(&mut self, items: &mut Items) -> Result<bool, Error> {
        let next = frame::skip_space(&mut self.input)?;
        self.state = match self.state {
            State::Start | State::Lines if next.is_none() => {
                return if self.layout.etcd { Ok(false) } else { self.export.check_has_values().map(|()| false) };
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
        };
        Ok(true)
    }

    fn start(&mut self, items: &mut Items) -> Result<State, Error> {
        let input = &mut self.input;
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
        let row = frame::check_depth(&self.input.text()[..end]).and_then(|()| self.row(end, items));
        items.row(self.input.line(), row);
        self.input.consume(end);
        Ok(())
    }

    /// Reads a row that may span lines.
    fn element(&mut self, etcd: bool, items: &mut Items) -> Result<(), Error> {
        let end = frame::value(&mut self.input)?;
        let (line, text) = (self.input.line(), &self.input.text()[..end]);
        let row = if etcd { self.export.row(text, line, items) } else { self.row(end, items) };
        if row.is_err() {
            serde_json::from_slice::<IgnoredAny>(text).map_err(|error| refused(line, describe(&error)))?;
        }
        items.row(line, row);
        self.input.consume(end);
        Ok(())
    }

    fn row(&self, end: usize, items: &mut Items) -> Result<(bytes::Bytes, bytes::Bytes), String> {
        let object = Object::parse(&self.input.text()[..end], self.layout.names())?;
        if object.has_revision && self.layout.key.is_none() {
            let why = "this looks like a key from etcd, but base64 is decoded only in etcdctl's whole output";
            items.warn(self.input.line(), why);
        }
        if object.has_nested_key() {
            let why = "the key is an object or array, stored as its text; in pandas, export with orient=\"records\"";
            items.warn(self.input.line(), why);
        }
        object
            .row()
            .map_err(|why| if object.has_kvs { format!("{why}, and --etcd reads etcdctl's output") } else { why })
    }
}

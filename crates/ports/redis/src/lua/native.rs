//! Functions written in Rust, their state and their errors.

use std::cell::Cell;
use std::rc::Rc;

use mlua::{Error, FromLuaMulti, IntoLua, IntoLuaMulti, Lua, Result, Table, Value};

use crate::lua::limits::Meter;
use crate::lua::{Abort, json};

/// The name of every script's chunk.
pub const CHUNK: &str = "@user_script";
/// Lua 5.1's limit on the results of a function.
pub const MAX_RESULTS: usize = 8000;

/// All that a script can change outside its own values. Each run resets it.
pub struct State {
    pub meter: Meter,
    pub resp3: Cell<bool>,
    pub random: Cell<u64>,
    pub json: Cell<json::Settings>,
}

/// A table of functions under construction.
pub struct Library<'a> {
    pub lua: &'a Lua,
    pub state: &'a Rc<State>,
    pub table: Table,
}

impl Library<'_> {
    pub fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Lua, &State, A) -> Result<R> + 'static,
    ) -> Result<()> {
        let state = Rc::clone(self.state);
        let function = move |lua: &Lua, args| function(lua, &state, args).map_err(|error| locate(lua, error));
        self.table.raw_set(name, self.lua.create_function(function)?)
    }
}

/// Starts a message with the caller's position, as Lua's own functions do.
fn locate(lua: &Lua, error: Error) -> Error {
    match (error, line_at(lua, 1)) {
        (Error::RuntimeError(message), Some(line)) => Error::runtime(format!("user_script:{line}: {message}")),
        (error, _) => error,
    }
}

/// The current line of the function at this level of the stack, if it is part of the script.
pub fn line_at(lua: &Lua, level: usize) -> Option<usize> {
    lua.inspect_stack(level, |frame| frame.current_line().filter(|_| frame.source().source.as_deref() == Some(CHUNK)))?
}

/// Returns the value that a script sees for a caught error, or stops the run if the error is a limit.
pub fn caught(lua: &Lua, state: &State, error: Value) -> Result<Value> {
    let error = match error {
        Value::Error(error) => message(&error).into_lua(lua)?,
        other => other,
    };
    match error.as_string().and_then(|message| Abort::of_message(&message.as_bytes())) {
        Some(abort) => Err(state.meter.abort(abort)),
        None => Ok(error),
    }
}

/// The text of an error, without a traceback.
pub fn message(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => message(cause),
        Error::RuntimeError(text) => text.split("\nstack traceback").next().unwrap_or_default().to_owned(),
        Error::MemoryError(_) | Error::StackError => "not enough memory".to_owned(),
        other => other.to_string(),
    }
}

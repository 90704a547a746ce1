//! A virtual machine, and the scripts that it has compiled.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::rc::Rc;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use drover_resp::Reply;
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, MultiValue, StdLib, Table, Value};

use crate::lua::convert::{Exporter, one_line, to_lua};
use crate::lua::limits::{Limits, Meter};
use crate::lua::native::{self, CHUNK, Library, State};
use crate::lua::{Abort, bit, json, msgpack, random, sha1_hex, source, structs};

const DEFAULT_HEAP_BYTES: usize = 64 << 20;
/// A machine that keeps more than this between runs is replaced, together with its compiled scripts.
const RETAINED_BYTES: usize = 8 << 20;
/// How many stack frames are searched for the script's line after an error. It must exceed the depth of the prelude's
/// own calls.
const PRELUDE_FRAMES: usize = 8;

/// Runs a script's command, which is never empty. The flag says whether the script chose RESP3. `None` aborts the script.
pub type Host<'a> = &'a mut dyn FnMut(&[Bytes], bool) -> Option<Reply>;

/// Runs scripts, one at a time. Its thread needs a stack of [`STACK_BYTES`](crate::lua::STACK_BYTES).
pub struct Sandbox {
    limits: Limits,
    machine: Option<Machine>,
}

impl Sandbox {
    /// Creates a sandbox in which each run may use this much CPU time.
    pub fn new(cpu_limit: Duration) -> Self {
        Self::with_limits(cpu_limit, DEFAULT_HEAP_BYTES, Arc::default())
    }

    /// Like [`Sandbox::new`], with a heap of this size. Every run fails while `is_killed` is set.
    pub fn with_limits(cpu_limit: Duration, heap_bytes: usize, is_killed: Arc<AtomicBool>) -> Self {
        Self { limits: Limits { cpu: cpu_limit, heap_bytes, is_killed }, machine: None }
    }

    /// Compiles a script. If it is invalid, returns a message without an error code.
    ///
    /// # Errors
    /// If it exceeds a limit.
    pub fn validate(&mut self, source: &[u8]) -> Result<Result<(), String>, Abort> {
        self.with_machine(|machine| Ok(machine.function(source)?.map(drop)))
    }

    /// Runs a script. An invalid script, or an error that it raises, gives an error reply.
    ///
    /// # Errors
    /// If it exceeds a limit, or the host stops it.
    pub fn run(&mut self, source: &[u8], keys: &[Bytes], args: &[Bytes], host: Host<'_>) -> Result<Reply, Abort> {
        self.with_machine(|machine| machine.run(source, keys, args, host))
    }

    fn with_machine<T>(&mut self, work: impl FnOnce(&mut Machine) -> mlua::Result<T>) -> Result<T, Abort> {
        let mut machine = self.machine.take().map_or_else(|| Machine::new(&self.limits), Ok).map_err(classify)?;
        let result = work(&mut machine);
        let output = machine.state.meter.aborted().map_or(result.map_err(classify), Err)?;
        self.machine = (machine.lua.used_memory() + machine.source_bytes <= RETAINED_BYTES).then_some(machine);
        Ok(output)
    }
}

fn classify(error: mlua::Error) -> Abort {
    let message = native::message(&error);
    Abort::of_message(message.as_bytes()).unwrap_or(Abort::Internal(message))
}

struct Machine {
    lua: Lua,
    state: Rc<State>,
    /// What `prelude.lua` returns: the globals of scripts, and the function that runs one.
    globals: Table,
    run: Function,
    /// The compiled scripts, by source text. Comparing a long text is much faster than hashing it.
    functions: BTreeMap<Vec<u8>, Function>,
    source_bytes: usize,
}

impl Machine {
    fn new(limits: &Limits) -> mlua::Result<Self> {
        let lua = Lua::new_with(StdLib::STRING | StdLib::TABLE | StdLib::MATH, LuaOptions::new())?;
        let meter = Meter::new(limits.clone());
        let state = Rc::new(State { meter, resp3: Cell::default(), random: Cell::default(), json: Cell::default() });
        let libraries = [define_internals, bit::define, json::define, msgpack::define, structs::define, random::define];
        let libraries = libraries.map(|define| {
            let library = Library { lua: &lua, state: &state, table: lua.create_table()? };
            define(&library).map(|()| Value::Table(library.table))
        });
        let libraries = libraries.into_iter().collect::<mlua::Result<MultiValue>>()?;
        let (globals, run) = lua.load(include_str!("prelude.lua")).set_name("=library").call(libraries)?;
        let metered = Rc::clone(&state);
        state.meter.interrupt(&lua, move || metered.meter.check())?;
        lua.set_memory_limit(limits.heap_bytes)?;
        Ok(Self { lua, state, globals, run, functions: BTreeMap::new(), source_bytes: 0 })
    }

    fn function(&mut self, source: &[u8]) -> mlua::Result<Result<Function, String>> {
        if let Some(function) = self.functions.get(source) {
            return Ok(Ok(function.clone()));
        }
        let chunk = match source::compile(source) {
            Ok(bytecode) => self.lua.load(bytecode).set_mode(ChunkMode::Binary),
            Err(message) => return Ok(Err(message)),
        };
        let function = chunk.set_name(CHUNK).set_environment(self.globals.clone()).into_function()?;
        self.functions.insert(source.to_vec(), function.clone());
        self.source_bytes += source.len();
        Ok(Ok(function))
    }

    fn run(&mut self, source: &[u8], keys: &[Bytes], args: &[Bytes], host: Host<'_>) -> mlua::Result<Reply> {
        let function = match self.function(source)? {
            Ok(function) => function,
            Err(message) => return Ok(Reply::Error(one_line(format!("ERR {message}").as_bytes()))),
        };
        self.reset(keys, args)?;
        let state = &*self.state;
        let (result, error_line): (Value, Option<usize>) = self.lua.scope(|scope| {
            self.run.call((function, scope.create_function_mut(|lua, args| command(lua, state, args, host))?))
        })?;
        Ok(match (Exporter::new(state).reply(result, 0)?, error_line) {
            (Reply::Error(message), Some(line)) => {
                let place = format!(" script: {}, on {CHUNK}:{line}.", sha1_hex(source));
                Reply::Error([&message, place.as_bytes()].concat().into())
            }
            (reply, _) => reply,
        })
    }

    fn reset(&self, keys: &[Bytes], args: &[Bytes]) -> mlua::Result<()> {
        let State { meter, resp3, random, json } = &*self.state;
        meter.restart();
        resp3.take();
        random.set(RandomState::new().hash_one(()));
        json.take();
        self.globals.set_readonly(false);
        for (name, values) in [("KEYS", keys), ("ARGV", args)] {
            self.globals.raw_set(name, self.lua.create_sequence_from(values.iter().map(LuaString::wrap))?)?;
        }
        self.globals.set_readonly(true);
        Ok(())
    }
}

/// `redis.pcall`.
fn command(lua: &Lua, state: &State, args: MultiValue, host: Host<'_>) -> mlua::Result<Value> {
    let reply = match Exporter::new(state).command(args)?.as_deref() {
        None => Reply::Error("ERR Lua redis lib command arguments must be strings or integers".into()),
        Some([]) => Reply::Error("ERR Please specify at least one argument for this redis lib call".into()),
        Some(command) => {
            state.meter.exclude(|| host(command, state.resp3.get())).ok_or_else(|| state.meter.abort(Abort::Host))?
        }
    };
    to_lua(lua, reply, state.resp3.get())
}

/// The functions that only the prelude sees.
fn define_internals(library: &Library<'_>) -> mlua::Result<()> {
    library.add("caught", native::caught)?;
    library.add("line", |lua, _, ()| Ok((1..PRELUDE_FRAMES).find_map(|level| native::line_at(lua, level))))?;
    library.add("sha1hex", |_, _, text: LuaString| Ok(sha1_hex(&text.as_bytes())))?;
    library.add("set_resp3", |_, state, resp3| Ok(state.resp3.replace(resp3)))
}

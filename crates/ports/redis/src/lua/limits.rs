//! The limits of one run.

use std::cell::{Cell, OnceCell, RefCell};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use mlua::{InterruptHandle, Lua, VmState};
use rustix::time::{ClockId, clock_gettime};

/// The stack that a [`Sandbox`](crate::lua::Sandbox)'s thread needs for the deepest source text, JSON and callbacks.
pub const STACK_BYTES: usize = 32 << 20;
/// How often Lua code is interrupted for a check, and how long a run takes before its CPU time counts.
pub(crate) const TICK: Duration = Duration::from_millis(50);

/// What each run of a sandbox may use.
#[derive(Clone)]
pub(crate) struct Limits {
    pub cpu: Duration,
    /// The heap of the virtual machine, including its garbage. Any one thing that is built outside it, such as a command,
    /// a reply or encoded text, may take half as much.
    pub heap_bytes: usize,
    pub is_killed: Arc<AtomicBool>,
}

/// Why a script was stopped where Redis would have continued. The caller must undo its commands.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Abort {
    /// It exceeded the limit on CPU time, which excludes the time of its Redis commands.
    #[error("the script used more than {0:?} of CPU time")]
    Time(Duration),
    /// It exceeded the limit on the heap, or on one value that is built outside it.
    #[error("the script needs too much memory")]
    Memory,
    /// It overflowed the stack.
    #[error("the script nests calls or values too deeply")]
    Depth,
    /// A match that is too deep, or has a step that could run for too long.
    #[error("the script matches a pattern that is too complex for its text")]
    Pattern,
    /// The host returned no reply.
    #[error("a command of the script failed")]
    Host,
    /// Another thread stopped it.
    #[error("Script killed by user with SCRIPT KILL")]
    Killed,
    /// A fault of the sandbox.
    #[error("the Lua interpreter failed: {0}")]
    Internal(String),
}

impl Abort {
    /// Recognizes Luau's own limits, which reach a script as plain strings.
    pub(crate) fn of_message(message: &[u8]) -> Option<Self> {
        let endings = [
            ("not enough memory", Self::Memory),
            ("block too big", Self::Memory),
            ("resulting string too large", Self::Memory),
            ("stack overflow", Self::Depth),
            ("error in error handling", Self::Depth),
            ("pattern too complex", Self::Pattern),
        ];
        endings.into_iter().find_map(|(ending, abort)| message.ends_with(ending.as_bytes()).then_some(abort))
    }
}

/// Measures a run, and remembers the first reason to stop it.
///
/// It counts CPU time and not instructions, because one instruction can copy megabytes.
/// Reading that clock takes a system call, so a run that ends within one [`TICK`] never does.
pub(crate) struct Meter {
    limits: Limits,
    /// `None` during the first tick.
    cpu_deadline: Cell<Option<Duration>>,
    /// The end of the first tick, and then the earliest time at which the CPU limit could be reached.
    next_check: Cell<Instant>,
    abort: RefCell<Option<Abort>>,
    interrupt: OnceCell<InterruptHandle>,
}

impl Meter {
    pub fn new(limits: Limits) -> Self {
        let (cpu_deadline, abort, interrupt) = Default::default();
        Self { limits, cpu_deadline, next_check: Instant::now().into(), abort, interrupt }
    }

    /// Makes Lua code call `check` once per tick. A thread arms each interrupt a tick after the previous one has fired,
    /// so it sleeps while no script runs. It ends when `lua` is dropped.
    pub fn interrupt(&self, lua: &Lua, check: impl Fn() -> mlua::Result<()> + 'static) -> mlua::Result<()> {
        let (fired, firings) = mpsc::channel();
        let interrupt = lua.set_interrupt_oneshot(move |_| {
            check()?;
            fired.send(()).map(|()| VmState::Continue).map_err(mlua::Error::runtime)
        });
        self.interrupt.get_or_init(|| interrupt.clone()).arm();
        let timer = std::thread::Builder::new().name("lua-timer".to_owned()).spawn(move || {
            for () in firings {
                std::thread::sleep(TICK);
                interrupt.arm();
            }
        });
        timer.map(drop).map_err(mlua::Error::runtime)
    }

    pub fn restart(&self) {
        self.next_check.set(Instant::now() + TICK);
        self.cpu_deadline.set(None);
    }

    /// Runs `work` without counting its time.
    pub fn exclude<T>(&self, work: impl FnOnce() -> T) -> T {
        let cpu_left = self.cpu_deadline.get().map(|deadline| deadline.saturating_sub(cpu_time()));
        let began = Instant::now();
        let output = work();
        self.next_check.set(self.next_check.get() + began.elapsed());
        self.cpu_deadline.set(cpu_left.map(|left| cpu_time() + left));
        output
    }

    /// Fails if the run must stop.
    pub fn check(&self) -> mlua::Result<()> {
        if let Some(abort) = self.aborted().or(self.limits.is_killed.load(Ordering::Relaxed).then_some(Abort::Killed)) {
            return Err(self.abort(abort));
        }
        let now = Instant::now();
        if now >= self.next_check.get() {
            let deadline = self.cpu_deadline.get().unwrap_or_else(|| cpu_time() + self.limits.cpu);
            self.cpu_deadline.set(Some(deadline));
            let left = deadline.checked_sub(cpu_time());
            self.next_check.set(now + left.ok_or_else(|| self.abort(Abort::Time(self.limits.cpu)))?);
        }
        Ok(())
    }

    /// Like [`Meter::check`], while building something of this size outside the heap.
    pub fn check_output(&self, bytes: usize) -> mlua::Result<()> {
        if bytes > self.limits.heap_bytes / 2 { Err(self.abort(Abort::Memory)) } else { self.check() }
    }

    /// Stops the run, and returns an error to unwind it with.
    pub fn abort(&self, abort: Abort) -> mlua::Error {
        // If the script catches the error, its next call or loop is interrupted, and comes here again.
        if let Some(interrupt) = self.interrupt.get() {
            interrupt.arm();
        }
        mlua::Error::runtime(self.abort.borrow_mut().get_or_insert(abort))
    }

    pub fn aborted(&self) -> Option<Abort> {
        self.abort.borrow().clone()
    }
}

pub(crate) fn cpu_time() -> Duration {
    clock_gettime(ClockId::ThreadCPUTime).try_into().expect("CPU time is not negative")
}

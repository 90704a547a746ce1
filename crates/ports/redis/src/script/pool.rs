//! The threads that run Lua, which must never occupy a thread of the runtime.
//!
//! A script first runs with little memory and time. If it needs more, it runs again in the node's one large
//! transaction, and on one more thread. All heaps together are thus bounded, and `SCRIPT KILL` needs to stop only that
//! thread's script.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::lua::{Abort, STACK_BYTES, Sandbox};
use crate::{Error, Result};

/// The threads for ordinary scripts. They block on reads, so there are more of them than a node usually has cores.
const MAX_THREADS: usize = 16;
const CPU_LIMIT: Duration = Duration::from_secs(1);
const HEAP_BYTES: usize = 16 << 20;
/// The heap of a large script: three times what a large transaction may write. The garbage collector lets that data
/// take twice its size, and the last third is for everything else.
pub(super) const LARGE_HEAP_BYTES: usize = 384 << 20;

pub(super) static ORDINARY: Pool = Pool::new(MAX_THREADS);
/// The pool for large scripts. It has one thread, so that each heap reuses the allocator's pages of the previous one.
pub(super) static LARGE: Pool = Pool::new(1);
/// The flag that stops the running large script.
static KILL: Mutex<Option<Arc<AtomicBool>>> = Mutex::new(None);

type Task = Box<dyn FnOnce(&mut Sandbox) + Send>;

pub(super) struct Pool {
    permits: Semaphore,
    /// The idle threads. The most recent one is reused first, so that under a light load few threads must compile each
    /// script.
    idle: Mutex<Vec<Sender<Task>>>,
}

/// The exclusive use of one thread.
pub(super) struct Worker {
    pool: &'static Pool,
    tasks: Sender<Task>,
    permit: SemaphorePermit<'static>,
}

impl Pool {
    const fn new(threads: usize) -> Self {
        Self { permits: Semaphore::const_new(threads), idle: Mutex::new(Vec::new()) }
    }

    pub async fn acquire(&'static self) -> Result<Worker> {
        let permit = self.permits.acquire().await.expect("the semaphore is never closed");
        let idle = self.idle.lock().pop();
        Ok(Worker { pool: self, tasks: idle.map_or_else(spawn, Ok)?, permit })
    }
}

impl Worker {
    pub async fn run<T: Send + 'static>(self, work: impl FnOnce(&mut Sandbox) -> T + Send + 'static) -> T {
        let tasks = self.tasks.clone();
        let (done, output) = tokio::sync::oneshot::channel();
        let task = move |sandbox: &mut Sandbox| {
            let output = work(sandbox);
            self.pool.idle.lock().push(self.tasks);
            drop(self.permit);
            let _ = done.send(output);
        };
        tasks.send(Box::new(task)).expect("an idle thread waits for tasks");
        output.await.expect("the sandbox does not panic")
    }
}

/// Gives `work` a large sandbox, which [`kill`] can stop. Call it on the thread of [`LARGE`].
pub(super) fn with_large_sandbox<T>(
    cpu_limit: Duration,
    work: impl FnOnce(&mut Sandbox) -> Result<T, Abort>,
) -> Result<T, Abort> {
    let is_killed = Arc::clone(KILL.lock().insert(Arc::default()));
    let output = work(&mut Sandbox::with_limits(cpu_limit, LARGE_HEAP_BYTES, is_killed));
    // A script that ended just as it was killed must not commit.
    if KILL.lock().take().is_some() { output } else { Err(Abort::Killed) }
}

/// Stops the large script, and returns whether there was one.
pub(super) fn kill() -> bool {
    KILL.lock().take().inspect(|is_killed| is_killed.store(true, Ordering::Relaxed)).is_some()
}

/// Whether a script runs that may yet become large.
pub(super) fn is_busy() -> bool {
    ORDINARY.permits.available_permits() < MAX_THREADS
}

fn spawn() -> Result<Sender<Task>> {
    let (sender, tasks) = mpsc::channel::<Task>();
    let thread = std::thread::Builder::new().name("lua".to_owned()).stack_size(STACK_BYTES).spawn(move || {
        let mut sandbox = Sandbox::with_limits(CPU_LIMIT, HEAP_BYTES, Arc::default());
        tasks.into_iter().for_each(|task| task(&mut sandbox));
    });
    let failed = |error| format!("cannot start a thread for the script: {error}; nothing was changed; try again");
    thread
        .map(|_| sender)
        .map_err(|error| Error::Cluster(drover_types::Error::definite(drover_types::Reason::Overloaded, failed(error))))
}

//! The threads that run Lua, which must never occupy a thread of the runtime.

use std::sync::mpsc::{self, Sender};
use std::time::Duration;

use drover_lua::{STACK_BYTES, Sandbox};
use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

use crate::{Error, Result};

/// A thread also waits for its script's reads, so there are more than a node usually has cores.
const MAX_THREADS: usize = 16;
const CPU_LIMIT: Duration = Duration::from_secs(2);

static PERMITS: Semaphore = Semaphore::const_new(MAX_THREADS);
/// A stack, so that few threads compile the scripts of a light load.
static IDLE: Mutex<Vec<Sender<Task>>> = Mutex::new(Vec::new());

type Task = Box<dyn FnOnce(&mut Sandbox) + Send>;

/// The exclusive use of one thread.
pub(super) struct Worker {
    tasks: Sender<Task>,
    permit: SemaphorePermit<'static>,
}

impl Worker {
    pub async fn acquire() -> Result<Self> {
        let permit = PERMITS.acquire().await.expect("the semaphore is never closed");
        let idle = IDLE.lock().pop();
        Ok(Self { tasks: idle.map_or_else(spawn, Ok)?, permit })
    }

    pub async fn run<T: Send + 'static>(self, work: impl FnOnce(&mut Sandbox) -> T + Send + 'static) -> T {
        let (tasks, (done, output)) = (self.tasks.clone(), tokio::sync::oneshot::channel());
        let task = move |sandbox: &mut Sandbox| {
            let output = work(sandbox);
            IDLE.lock().push(self.tasks);
            drop(self.permit);
            let _ = done.send(output);
        };
        tasks.send(Box::new(task)).expect("an idle thread waits for tasks");
        output.await.expect("the sandbox does not panic")
    }
}

fn spawn() -> Result<Sender<Task>> {
    let (sender, tasks) = mpsc::channel::<Task>();
    let thread = std::thread::Builder::new().name("lua".to_owned()).stack_size(STACK_BYTES).spawn(move || {
        let mut sandbox = Sandbox::new(CPU_LIMIT);
        tasks.into_iter().for_each(|task| task(&mut sandbox));
    });
    let failed = |error| format!("cannot start a thread for the script: {error}; nothing was changed; try again");
    thread.map(|_| sender).map_err(|error| Error::fatal(failed(error)))
}

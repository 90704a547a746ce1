//! Drives one library through a backlog.
//!
//! Each library has a script in `programs/redis/backlog`, whose argument selects a role.
//!
//! | role | what it does |
//! |---|---|
//! | `enqueue` | adds a job for each line of the files `immediate` and `delayed` |
//! | `work` | runs jobs until it is killed |
//! | `settle` | waits until the library has no unfinished job, and checks that it has given up on none |
//! | `clean` | discards a second backlog, and what is left of the first, with the library's own calls |
//!
//! A job's text is padding and its number. It waits until the file `count` is shorter than `limit`, so jobs remain for
//! every fault, however fast the machine is. If `failing/NUMBER` exists, it deletes that file and fails. Otherwise it
//! appends its text to `done` and one byte to `count`.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::path::PathBuf;
use std::process::Command;

use drover_testkit::cluster::TIMEOUT;
use drover_testkit::wait::wait_until;
use rand::distr::{Alphanumeric, SampleString};

use crate::programs::{Process, balancer};
use crate::redis::Redis;

const LARGEST_BYTES: usize = 200_000;

pub struct Library {
    /// Runs the script, once it has a role.
    pub script: fn() -> Command,
    /// The roles that run jobs, and how many processes each has.
    pub workers: &'static [(&'static str, usize)],
    /// One job in this many is delayed.
    pub delay_every: usize,
}

pub struct Backlog {
    library: Library,
    dir: PathBuf,
    port: u16,
    texts: Vec<String>,
    workers: Vec<Process>,
}

impl Backlog {
    /// Every process will connect to the first of `nodes` that runs.
    ///
    /// Of a thousand jobs, one has 200 KB and one 5 KB. They and 18 others fail once.
    pub async fn new(redis: &Redis, nodes: &[u64], library: Library, jobs: usize) -> Self {
        let padding = Alphanumeric.sample_string(&mut rand::rng(), LARGEST_BYTES);
        let bytes = |number: usize| *[LARGEST_BYTES, 5_000].get(number % 1000).unwrap_or(&200);
        let texts = (0..jobs).map(|number| format!("{} {number}", &padding[..bytes(number)])).collect();
        let dir = redis.cluster.dir().join("jobs");
        let port = balancer::start(redis, 0, nodes).await;
        fs::create_dir_all(dir.join("failing")).unwrap();
        let failing = (0..jobs).filter(|number| number % 100 < 2).map(|number| format!("failing/{number}"));
        for name in failing.chain(["count", "limit"].map(String::from)) {
            fs::write(dir.join(name), "").unwrap();
        }
        Self { library, dir, port, texts, workers: Vec::new() }
    }

    /// Enqueues the jobs, and then starts the workers, which wait for [`Self::allow`].
    pub async fn start(mut self) -> Self {
        self.enqueue(|number| number % self.library.delay_every == 0).await;
        for (role, processes) in self.library.workers {
            for index in 0..*processes {
                self.workers.push(self.spawn(role, &format!("{role}-{index}.log")));
            }
        }
        self
    }

    /// Lets the workers run until `total` jobs are done, and waits for the next of them.
    pub async fn allow(&mut self, total: usize) {
        let before = self.count();
        File::options().write(true).open(self.dir.join("limit")).unwrap().set_len(total as u64).unwrap();
        self.wait_beyond(before).await;
    }

    /// Runs the remaining jobs, stops the workers, and checks that every job has run with its whole text. Returns the
    /// number of repeated runs.
    pub async fn finish(&mut self) -> usize {
        self.allow(2 * self.texts.len()).await;
        while let count = self.count()
            && count < self.texts.len()
        {
            self.wait_beyond(count).await;
        }
        self.run("settle").await;
        self.workers.iter_mut().for_each(Process::assert_running);
        self.workers.clear();

        let done = fs::read_to_string(self.dir.join("done")).unwrap();
        let ran: BTreeSet<_> = done.lines().collect();
        let texts: BTreeSet<_> = self.texts.iter().map(String::as_str).collect();
        let numbers: Vec<_> = ran.symmetric_difference(&texts).flat_map(|text| text.rsplit(' ').next()).collect();
        assert!(numbers.is_empty(), "these jobs were lost or changed: {numbers:?}");
        assert_eq!(fs::read_dir(self.dir.join("failing")).unwrap().count(), 0, "some jobs never failed");
        done.lines().count() - ran.len()
    }

    /// Enqueues every job again, and has the library discard them.
    pub async fn clean(self) {
        self.enqueue(|_| false).await;
        self.run("clean").await;
    }

    fn count(&self) -> usize {
        fs::metadata(self.dir.join("count")).unwrap().len().try_into().unwrap()
    }

    async fn wait_beyond(&mut self, count: usize) {
        let poll = async || {
            self.workers.iter_mut().for_each(Process::assert_running);
            if self.count() > count { Ok(()) } else { Err(format!("{count} of {} are done", self.texts.len())) }
        };
        wait_until("another job", 5 * TIMEOUT, poll).await.unwrap();
    }

    async fn enqueue(&self, is_delayed: impl Fn(usize) -> bool) {
        let mut files = [String::new(), String::new()];
        for (number, text) in self.texts.iter().enumerate() {
            files[usize::from(is_delayed(number))].extend([text, "\n"]);
        }
        for (name, lines) in ["immediate", "delayed"].into_iter().zip(files) {
            fs::write(self.dir.join(name), lines).unwrap();
        }
        self.run("enqueue").await;
    }

    async fn run(&self, role: &str) {
        let began = std::time::Instant::now();
        self.spawn(role, &format!("{role}.log")).succeeds(20 * TIMEOUT).await;
        eprintln!("{role} took {:.1?}", began.elapsed());
    }

    fn spawn(&self, role: &str, log: &str) -> Process {
        let mut script = (self.library.script)();
        script.arg(role).env("PORT", self.port.to_string()).env("JOBS", self.texts.len().to_string());
        Process::start(script, self.dir.join(log))
    }
}

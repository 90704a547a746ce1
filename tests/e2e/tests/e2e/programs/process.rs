//! A program that runs beside a test.

use std::fs::File;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use drover_testkit::cluster::spawn;
use drover_testkit::wait::wait_until;
use rustix::process::{Pid, Signal, kill_process};

/// Dropping it kills the program, and prints the end of its log if the test has failed.
pub struct Process {
    child: Child,
    log: PathBuf,
}

impl Process {
    /// Starts the program in the directory of `log`, which receives all its output.
    pub fn start(mut command: Command, log: PathBuf) -> Self {
        let file = File::create(&log).unwrap();
        let program = command.get_program().to_owned();
        command.current_dir(log.parent().unwrap()).stdin(Stdio::null()).stdout(file.try_clone().unwrap()).stderr(file);
        let child =
            spawn(command).unwrap_or_else(|error| panic!("cannot start {program:?}: {error}; use scripts/test"));
        Self { child, log }
    }

    pub fn log(&self) -> String {
        String::from_utf8_lossy(&std::fs::read(&self.log).unwrap_or_default()).into_owned()
    }

    pub fn assert_running(&mut self) {
        assert_eq!(self.child.try_wait().unwrap(), None, "see {}", self.log.display());
    }

    pub fn terminate(&self) {
        kill_process(Pid::from_child(&self.child), Signal::TERM).unwrap();
    }

    pub async fn succeeds(mut self, timeout: Duration) {
        let exit = wait_until("the program to exit", timeout, async || self.child.try_wait().unwrap().ok_or("running"));
        let status = exit.await.unwrap();
        assert!(status.success(), "{status}; see {}", self.log.display());
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // Either call fails only if the process is already gone.
        let _ = (self.child.kill(), self.child.wait());
        if std::thread::panicking() {
            let log = self.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("--- end of {}\n{}", self.log.display(), lines[lines.len().saturating_sub(40)..].join("\n"));
        }
    }
}

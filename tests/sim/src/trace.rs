//! An ordered log of every message, fault and response, with its simulated time.
//!
//! Two runs of a seed are considered identical if their traces match. The trace records a message's length but not its
//! bytes: RocksDB writes unseeded ids into its table files, and the sizes it reports depend on its background threads.

use std::fmt::Display;
use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;
use xxhash_rust::xxh3::Xxh3;

use crate::machine;

struct Inner {
    hash: Xxh3,
    lines: u64,
    file: Option<BufWriter<File>>,
    echo: bool,
}

/// The trace of a run, shared by all clones.
#[derive(Clone)]
pub struct Trace(Arc<Mutex<Inner>>);

impl Trace {
    /// Creates an empty trace, optionally written to `file`. `echo` prints everything except network messages to
    /// stderr.
    ///
    /// # Errors
    /// If the file cannot be created.
    pub fn new(file: Option<&Path>, echo: bool) -> std::io::Result<Self> {
        let file = file.map(File::create).transpose()?.map(BufWriter::new);
        Ok(Self(Arc::new(Mutex::new(Inner { hash: Xxh3::new(), lines: 0, file, echo }))))
    }

    /// Records an event at the current time.
    pub fn record(&self, event: impl Display) {
        self.line(&event, true);
    }

    /// Records a network message.
    pub fn message(&self, from: impl Display, to: impl Display, bytes: usize) {
        self.line(&format_args!("{from} > {to}: {bytes} bytes"), false);
    }

    fn line(&self, event: &dyn Display, shown: bool) {
        let line = format!("{:>12.6} {event}\n", machine::now().as_secs_f64());
        let mut inner = self.0.lock();
        inner.hash.update(line.as_bytes());
        inner.lines += 1;
        if shown && inner.echo {
            eprint!("{line}");
        }
        if let Some(file) = &mut inner.file {
            // A failed write only makes the file incomplete. It does not affect the hash.
            let _ = file.write_all(line.as_bytes());
        }
    }

    /// Returns the trace's line count and hash.
    pub fn digest(&self) -> (u64, u64) {
        let mut inner = self.0.lock();
        if let Some(file) = &mut inner.file {
            let _ = file.flush();
        }
        (inner.lines, inner.hash.digest())
    }
}

//! The signals of a process that holds a lock.

use std::future::poll_fn;
use std::io;
use std::task::Poll;

use rustix::process::Signal;
use tokio::signal::unix::{self, SignalKind};

/// These would end the process without a release.
const CAUGHT: [Signal; 6] = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1, Signal::USR2];
/// These would stop the renewals while the command runs on.
const IGNORED: [Signal; 3] = [Signal::TSTP, Signal::TTIN, Signal::TTOU];

pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Takes over the signals for the rest of the process. One that is ignored, as under `nohup`, stays ignored.
    pub fn listen() -> io::Result<Self> {
        IGNORED.into_iter().try_for_each(|signal| set_ignored(signal, true))?;
        let listen = |signal: Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        CAUGHT.into_iter().filter(|signal| !is_ignored(*signal)).map(listen).collect::<io::Result<_>>().map(Self)
    }

    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut streams = self.0.iter_mut();
            let received = streams.find_map(|(signal, stream)| stream.poll_recv(context).is_ready().then_some(*signal));
            received.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Ignores a signal, or restores its default action. Async-signal-safe.
pub fn set_ignored(signal: Signal, ignored: bool) -> io::Result<()> {
    // SAFETY: neither action runs code in this process.
    match unsafe { libc::signal(signal.as_raw(), if ignored { libc::SIG_IGN } else { libc::SIG_DFL }) } {
        libc::SIG_ERR => Err(io::Error::last_os_error()),
        _ => Ok(()),
    }
}

pub fn is_ignored(signal: Signal) -> bool {
    // SAFETY: zeroes are a valid `sigaction`, and without a new action the call only writes the current one to it.
    unsafe {
        let mut action: libc::sigaction = std::mem::zeroed();
        libc::sigaction(signal.as_raw(), std::ptr::null(), &mut action) == 0 && action.sa_sigaction == libc::SIG_IGN
    }
}

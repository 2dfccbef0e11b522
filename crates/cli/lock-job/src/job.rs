//! A command and all that it starts, as one process group.
//!
//! Only the foreground group may read the terminal. The job gets it when the kernel stops it for trying, and not before, so that a
//! pager in the same pipeline keeps it otherwise. Until then, the terminal's signals are passed on.

use std::fs::File;
use std::io;
use std::process::ExitStatus;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use nix::sys::signal::{SIGTTOU, SigSet};
use rustix::process::{
    Pid, Signal, WaitId, WaitIdOptions, getpid, kill_current_process_group, kill_process, kill_process_group,
    test_kill_process_group, waitid,
};
use rustix::termios::{tcgetpgrp, tcsetpgrp};
use tokio::process::{Child, Command};
use tokio::signal::unix::{self, SignalKind};

use super::watchdog::Watchdog;

const POLL_EVERY: Duration = Duration::from_millis(10);

/// A running command. Dropping it kills the group.
pub struct Job {
    child: Child,
    group: Pid,
    terminal: Option<File>,
    signals: Vec<(Signal, unix::Signal)>,
    watchdog: Watchdog,
    /// An idle process in the group. The terminal stops it with the others, even if the command itself ignores that, as `timeout` does.
    sentinel: Option<Watchdog>,
}

/// What has happened to the command.
pub enum Event {
    /// The command has ended. Processes that it started may be left.
    Ended(io::Result<ExitStatus>),
    /// It was stopped, and may go on if the lock is still held.
    Resumable,
}

impl Job {
    /// Starts `command` in a new process group, with a watchdog.
    ///
    /// # Errors
    /// Either process cannot be started.
    pub fn start(command: &mut Command) -> io::Result<Job> {
        let handled = [Signal::CHILD, Signal::TERM, Signal::INT, Signal::TSTP, Signal::WINCH];
        let listen = |signal: Signal| Ok((signal, unix::signal(SignalKind::from_raw(signal.as_raw()))?));
        let signals = handled.into_iter().map(listen).collect::<io::Result<_>>()?;
        let watchdog = Watchdog::start(None)?;
        let child = command.process_group(0).spawn()?;
        let group = child.id().and_then(|id| Pid::from_raw(id.cast_signed())).expect("it was not waited for");
        let mut job =
            Job { child, group, terminal: File::open("/dev/tty").ok(), signals, watchdog, sentinel: None };
        job.watchdog.watch(group)?;
        if job.terminal.is_some() {
            job.sentinel = Watchdog::start(Some(group)).ok();
            // A read that came before the sentinel is repeated.
            job.signal(Signal::CONT);
        }
        Ok(job)
    }

    /// Passes signals on until something happens to the command. Cancel safe.
    pub fn next_event(&mut self) -> LocalBoxFuture<'_, Event> {
        Box::pin(async move {
            loop {
                let received = std::future::poll_fn(|context| {
                    let mut polled = self
                        .signals
                        .iter_mut()
                        .map(|(signal, stream)| stream.poll_recv(context).map(|_| *signal));
                    polled.find(std::task::Poll::is_ready).unwrap_or(std::task::Poll::Pending)
                });
                let signal = tokio::select! {
                    status = self.child.wait() => return Event::Ended(status),
                    signal = received => signal,
                };
                match signal {
                    Signal::CHILD if self.handle_stop() => return Event::Resumable,
                    Signal::CHILD => {}
                    Signal::INT if self.is_foreground(own_group()) => {
                        self.signal(signal);
                        self.terminate();
                    }
                    Signal::INT | Signal::TERM => self.terminate(),
                    _ => self.signal(signal),
                }
            }
        })
    }

    /// Asks the group to end, even if it is stopped.
    pub fn terminate(&self) {
        self.signal(Signal::TERM);
        self.signal(Signal::CONT);
    }

    /// Sends a signal to the group.
    pub fn signal(&self, signal: Signal) {
        kill_process_group(self.group, signal).ok(); // or it has ended
    }

    /// Waits until the group has no process left.
    pub fn ended(&mut self) -> LocalBoxFuture<'_, ()> {
        Box::pin(async move {
            self.sentinel = None;
            while test_kill_process_group(self.group).is_ok() {
                // As a container's first process, we inherit the orphans.
                waitid(WaitId::Pgid(Some(self.group)), WaitIdOptions::EXITED | WaitIdOptions::NOHANG).ok();
                tokio::time::sleep(POLL_EVERY).await;
            }
        })
    }

    /// If the terminal has stopped the command, gives it the terminal, or stops this process too until its shell continues it.
    fn handle_stop(&self) -> bool {
        let status = waitid(WaitId::Pgid(Some(self.group)), WaitIdOptions::STOPPED | WaitIdOptions::NOHANG);
        match status.ok().flatten().and_then(|status| Signal::from_named_raw(status.stopping_signal()?)) {
            Some(Signal::TTIN | Signal::TTOU)
                if self.is_foreground(Some(self.group))
                    || self.pass_terminal(own_group(), Some(self.group)) =>
            {
                true
            }
            Some(Signal::TSTP) if self.pass_terminal(Some(self.group), own_group()) => {
                kill_current_process_group(Signal::STOP).is_ok()
            }
            Some(Signal::TSTP | Signal::TTIN | Signal::TTOU) => kill_process(getpid(), Signal::STOP).is_ok(),
            _ => false,
        }
    }

    fn is_foreground(&self, group: Option<Pid>) -> bool {
        self.terminal.as_ref().is_some_and(|terminal| tcgetpgrp(terminal).ok() == group)
    }

    fn pass_terminal(&self, from: Option<Pid>, to: Option<Pid>) -> bool {
        // From the background, this call would otherwise stop us.
        self.is_foreground(from)
            && SigSet::from(SIGTTOU).thread_block().is_ok()
            && self.terminal.as_ref().zip(to).is_some_and(|(terminal, to)| tcsetpgrp(terminal, to).is_ok())
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.signal(Signal::KILL);
        self.pass_terminal(Some(self.group), own_group());
    }
}

/// `None` if it began outside this PID namespace, where rustix would panic.
fn own_group() -> Option<Pid> {
    Pid::from_raw(nix::unistd::getpgrp().as_raw())
}

//! A second process that ends the job if `althing lock` is killed, which it sees as the end of its standard input.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::Duration;

use report::failure::{Failure, Outcome};
use rustix::process::{Pid, Signal, kill_process_group};

/// Between SIGTERM and SIGKILL. The shortest lease has more than this left while it is being renewed.
const GRACE: Duration = Duration::from_millis(250);

/// Dropping it ends the watchdog, and leaves the job alone.
pub(super) struct Watchdog(Child);

impl Watchdog {
    /// Starts it in `group`, or in a new one.
    pub(super) fn start(group: Option<Pid>) -> io::Result<Watchdog> {
        // The executable may have been replaced by an upgrade while the lock was awaited.
        let program = std::env::current_exe().ok().filter(|path| path.exists());
        let mut command =
            Command::new(program.or(std::env::args_os().next().map(Into::into)).unwrap_or_default());
        command
            .arg("lock-watchdog")
            .process_group(Pid::as_raw(group))
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .spawn()
            .map(Watchdog)
    }

    pub(super) fn watch(&mut self, group: Pid) -> io::Result<()> {
        self.0.stdin.as_mut().expect("it is piped").write_all(group.as_raw_nonzero().to_string().as_bytes())
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).ok();
    }
}

/// The watchdog's own process.
///
/// # Errors
/// Its input cannot be read.
pub fn run() -> Outcome {
    let input = io::read_to_string(io::stdin()).map_err(Failure::new)?;
    if let Some(group) = input.parse().ok().filter(|id| *id > 1).and_then(Pid::from_raw)
        && kill_process_group(group, Signal::TERM).is_ok()
    {
        std::thread::sleep(GRACE);
        kill_process_group(group, Signal::KILL).ok(); // or it has ended
    }
    Ok(())
}

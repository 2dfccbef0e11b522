//! `althing lock` processes whose commands the suite steps through.

use std::io::{BufRead, BufReader, Write};
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use anyhow::Context;
use cluster::tools;
use rustix::process::{Pid, Signal, kill_process};

const TIMEOUT: Duration = Duration::from_secs(120);

/// The command line of one cluster.
pub struct Cli {
    pub binary: PathBuf,
    pub endpoints: String,
}

impl Cli {
    /// A script that it runs finds the binary in `$ALTHING`.
    pub fn command(&self) -> Command {
        let mut command = Command::new(&self.binary);
        command.env("ALTHING", &self.binary).env("ALTHING_ENDPOINTS", &self.endpoints);
        command
    }

    pub fn run(&self, arguments: &[&str]) -> anyhow::Result<String> {
        tools::run(self.command().args(arguments))
    }
}

/// A shell script under a lock. Dropping it kills the `althing` process and ends the script's input.
pub struct Holder {
    process: Child,
    lines: Receiver<String>,
}

impl Holder {
    pub fn start(cli: &Cli, lock: &[&str], script: &str) -> anyhow::Result<Holder> {
        let mut command = cli.command();
        command.arg("lock").args(lock).args(["--", "sh", "-c", script]);
        let mut process =
            command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::null()).spawn()?;
        let output = BufReader::new(process.stdout.take().context("stdout is a pipe")?);
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Holder { process, lines })
    }

    /// The script's next line of output.
    pub fn line(&self) -> anyhow::Result<String> {
        self.lines.recv_timeout(TIMEOUT).context("the command under the lock printed nothing")
    }

    pub fn is_silent(&self) -> bool {
        self.lines.try_recv().is_err()
    }

    /// Lets the script past a `read`.
    pub fn proceed(&mut self) -> anyhow::Result<()> {
        Ok(writeln!(self.process.stdin.as_mut().context("stdin is a pipe")?)?)
    }

    /// Stops the process that renews the lease.
    pub fn pause(&self) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.process), Signal::STOP)?)
    }

    pub fn wait(&mut self) -> anyhow::Result<ExitStatus> {
        Ok(self.process.wait()?)
    }
}

impl Drop for Holder {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

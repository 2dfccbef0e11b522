//! One run of a script check. Exit status 0 is passing, 1 is a warning, and anything else is critical.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use registry_catalog::Status;
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};

use super::probe::Outcome;
use crate::state::Script;
use crate::state::catalog::OUTPUT_BYTES_MAX;

/// Kills an unfinished script and its children when it times out, its check is removed, or the agent stops.
struct ProcessGroup(Child);

pub(super) async fn run(script: &Script, timeout: Duration) -> Outcome {
    let output = match tokio::time::timeout(timeout, execute(script)).await {
        Ok(Ok(outcome)) => return outcome,
        Ok(Err(error)) => format!("cannot run {}: {error}", script.program),
        Err(_) => format!("Timed out ({timeout:?}) running check"),
    };
    Outcome { status: Status::Critical, output }
}

#[expect(clippy::disallowed_methods, reason = "script checks are not simulated")]
async fn execute(script: &Script) -> io::Result<Outcome> {
    let (reader, writer) = io::pipe()?;
    let mut reader = pipe::Receiver::from_owned_fd(reader.into())?;
    let mut group = ProcessGroup(
        Command::new(&script.program)
            .args(&script.arguments)
            .process_group(0)
            .stdin(Stdio::null())
            .stdout(writer.try_clone()?)
            .stderr(writer)
            .spawn()?,
    );
    let mut output = Vec::new();
    (&mut reader).take(OUTPUT_BYTES_MAX as u64).read_to_end(&mut output).await?;
    tokio::io::copy(&mut reader, &mut tokio::io::sink()).await?;
    let exit = group.0.wait().await?;
    let status = match exit.code() {
        Some(0) => Status::Passing,
        Some(1) => Status::Warning,
        _ => Status::Critical,
    };
    let output =
        if output.is_empty() { exit.to_string() } else { String::from_utf8_lossy(&output).into_owned() };
    Ok(Outcome { status, output })
}

impl Drop for ProcessGroup {
    #[expect(clippy::disallowed_methods, reason = "script checks are not simulated")]
    fn drop(&mut self) {
        // There is an id only until the child is reaped, so it cannot be another process's.
        if let Some(leader) = self.0.id().and_then(|id| Pid::from_raw(id.cast_signed())) {
            kill_process_group(leader, Signal::KILL).ok();
        }
    }
}

//! Runs each instance as a process that you can kill. In production, systemd or Kubernetes does this.

use std::env;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncReadExt;
use tokio::process::Command;

const RESTART_DELAY: Duration = Duration::from_secs(2);

/// Starts this program as the instance `name`, and again whenever that process ends.
pub async fn keep_running(name: &str) -> anyhow::Result<()> {
    let mut command = Command::new(env::current_exe()?);
    command.args(env::args_os().skip(1)).args(["--instance", name]);
    // Ctrl-C reaches only the supervisor. The instance then sees its input close, and deregisters.
    command.process_group(0).stdin(Stdio::piped());
    loop {
        let mut process = command.spawn()?;
        let _open_input = process.stdin.take();
        println!("{name} has ended ({}); it restarts in {RESTART_DELAY:?}", process.wait().await?);
        tokio::time::sleep(RESTART_DELAY).await;
    }
}

/// In an instance, waits until its supervisor has ended.
pub async fn ended() {
    while tokio::io::stdin().read_u8().await.is_ok() {}
}

//! Runs one script over the user's `ssh`, within a time limit.

use std::io::{self, Read, Write};
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

/// The exit code if the login has a terminal, which would alter the script and never signal its end.
const ON_TERMINAL: i32 = 64;
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// After this long, the user is told which machine the command waits for.
const NOTICE_AFTER: Duration = Duration::from_secs(15);

/// The script travels on standard input, so no list of processes shows a secret.
pub fn run(host: &str, script: String, limit: Duration) -> io::Result<Output> {
    let mut ssh = Command::new("ssh")
        .arg(host)
        .arg(format!("test -t 0 && exit {ON_TERMINAL}; sh -s"))
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut input = ssh.stdin.take().expect("it is piped");
    // If the write fails, the script does not run, and ssh says why.
    thread::spawn(move || input.write_all(script.as_bytes()));
    let stdout = read_all(ssh.stdout.take().expect("it is piped"));
    let stderr = read_all(ssh.stderr.take().expect("it is piped"));
    let status = wait(&mut ssh, host, limit)?;
    if status.code() == Some(ON_TERMINAL) {
        return Err(io::Error::other("it forces a terminal; set `RequestTTY auto` in ~/.ssh/config"));
    }
    let [stdout, stderr] = [stdout, stderr].map(|reader| reader.join().expect("reading does not panic"));
    Ok(Output { status, stdout: stdout?, stderr: stderr? })
}

fn read_all(mut pipe: impl Read + Send + 'static) -> JoinHandle<io::Result<Vec<u8>>> {
    thread::spawn(move || {
        let mut bytes = Vec::new();
        pipe.read_to_end(&mut bytes).map(|_| bytes)
    })
}

fn wait(ssh: &mut Child, host: &str, limit: Duration) -> io::Result<ExitStatus> {
    let started = Instant::now();
    let mut has_told = false;
    while started.elapsed() < limit {
        if let Some(status) = ssh.try_wait()? {
            return Ok(status);
        }
        if !has_told && started.elapsed() >= NOTICE_AFTER {
            eprintln!("waiting for {host}");
            has_told = true;
        }
        thread::sleep(POLL_INTERVAL);
    }
    ssh.kill()?;
    ssh.wait()?;
    Err(io::Error::new(io::ErrorKind::TimedOut, format!("no answer within {} s", limit.as_secs())))
}

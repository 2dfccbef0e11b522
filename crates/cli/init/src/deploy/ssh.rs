//! Runs scripts as root over the user's `ssh`, each within a time limit. The scripts for one machine share a login.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::Permissions;
use std::io::{self, Read, Write};
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Command, ExitStatus, Output, Stdio};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use tempfile::TempDir;

/// A terminal would alter the script and never signal its end, and a configured command would rule out ours.
const OPTIONS: [&str; 3] = ["-T", "-o", "RemoteCommand=none"];
/// The exit code if the user is not root, and may not become root.
const NOT_ROOT: i32 = 64;
/// An unused login ends by itself after this long, also if the deployment is killed.
const LOGIN_IDLE_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// After this long, the user is told which machine the command waits for.
const NOTICE_AFTER: Duration = Duration::from_secs(15);

/// The logins of one deployment, by host. They end when this is dropped.
#[derive(Default)]
pub struct Ssh(RefCell<BTreeMap<String, Option<SharedLogin>>>);

/// A master connection of OpenSSH, which the first script opens.
struct SharedLogin {
    host: String,
    directory: TempDir,
}

impl Ssh {
    /// The script travels on standard input, so no list of processes shows a secret.
    pub fn run(&self, host: &str, script: String, limit: Duration) -> io::Result<Output> {
        let mut logins = self.0.borrow_mut();
        let login = logins.entry(host.to_owned()).or_insert_with(|| SharedLogin::prepare(host));
        let mut ssh = Command::new("ssh")
            .args(OPTIONS)
            .args(login.iter().flat_map(SharedLogin::options))
            .arg(host)
            // In quotes, since the login's shell may be of any kind.
            .arg(format!(
                "sh -c 'test $(id -u) = 0 && exec sh -s; sudo -n sh -s </dev/null || exit {NOT_ROOT}; exec sudo -n sh -s'"
            ))
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()?;
        let mut input = ssh.stdin.take().expect("it is piped");
        // If the write fails, the script does not run, and ssh says why.
        thread::spawn(move || input.write_all(script.as_bytes()));
        let stdout = read_all(ssh.stdout.take().expect("it is piped"));
        let stderr = read_all(ssh.stderr.take().expect("it is piped"));
        // After a time-out the connection may be dead, so the next script logs in again.
        let status = wait(&mut ssh, host, limit).inspect_err(|_| drop(logins.remove(host)))?;
        let [stdout, stderr] = [stdout, stderr].map(|reader| reader.join().expect("reading does not panic"));
        if status.code() == Some(NOT_ROOT) {
            return Err(io::Error::other(format!(
                "the user must be root, or be allowed to use sudo without a password: {}",
                String::from_utf8_lossy(&stderr?).trim()
            )));
        }
        Ok(Output { status, stdout: stdout?, stderr: stderr? })
    }
}

impl SharedLogin {
    /// `None` if the user's configuration shares connections itself, or if that cannot be told. Sharing only saves logins.
    fn prepare(host: &str) -> Option<SharedLogin> {
        let settings =
            Command::new("ssh").args(["-G", host]).output().ok().filter(|it| it.status.success())?;
        if String::from_utf8_lossy(&settings.stdout).lines().any(|line| line.starts_with("controlpath ")) {
            return None;
        }
        // Not in TMPDIR, which may be too long for the name of a socket.
        let directory = tempfile::Builder::new()
            .prefix("althing-deploy-")
            .permissions(Permissions::from_mode(0o700))
            .tempdir_in("/tmp");
        Some(SharedLogin { host: host.to_owned(), directory: directory.ok()? })
    }

    fn socket(&self) -> PathBuf {
        self.directory.path().join("socket")
    }

    fn options(&self) -> [String; 3] {
        [
            "-oControlMaster=auto".to_owned(),
            format!("-oControlPath={}", self.socket().display()),
            format!("-oControlPersist={}", LOGIN_IDLE_MAX.as_secs()),
        ]
    }
}

impl Drop for SharedLogin {
    fn drop(&mut self) {
        if self.socket().exists() {
            // If this fails, the login ends by itself.
            Command::new("ssh").args(["-O", "exit", "-S"]).arg(self.socket()).arg(&self.host).output().ok();
        }
    }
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

//! Running the program and talking to it. Layouts, ports, processes and waits are those of `cluster`.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::num::NonZero;
use std::process::{Command, ExitStatus, Output, Stdio};
use std::sync::{Condvar, Mutex};
use std::thread;

use cluster::Cluster;
use cluster::process::Logged;
use cluster::tools::Althing;
use cluster::wait::{self, PATIENCE};
use rustix::process::Signal;

/// What a member logs once it serves.
pub const READY: &str = "ready to serve client requests";

pub const PROGRAM: &str = env!("CARGO_BIN_EXE_althing");

/// The only variables that a process inherits. The developer's others could configure it, or send it to a proxy.
const INHERITED: [&str; 4] = ["PATH", "TMPDIR", "RUST_BACKTRACE", "LLVM_PROFILE_FILE"];

/// Each test runs several processes on the real clock. With more tests at once, the commands' own time-outs would pass.
const TESTS_PER_CORE: usize = 2;

static RUNNING_TESTS: Mutex<usize> = Mutex::new(0);
static TEST_ENDED: Condvar = Condvar::new();

thread_local! {
    /// A test's thread holds it from its first process to its end.
    static PERMIT: Permit = Permit::acquire();
}

/// The right to run processes, whatever `--test-threads` says.
struct Permit;

impl Permit {
    fn acquire() -> Permit {
        let limit = TESTS_PER_CORE * thread::available_parallelism().map_or(1, NonZero::get);
        *TEST_ENDED.wait_while(RUNNING_TESTS.lock().unwrap(), |running| *running >= limit).unwrap() += 1;
        Permit
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        *RUNNING_TESTS.lock().unwrap() -= 1;
        TEST_ENDED.notify_one();
    }
}

/// Waits until the calling test may run processes.
fn await_permit() {
    // The threads that a test starts have no name, and share its permit.
    if thread::current().name().is_some() {
        PERMIT.with(|_| ());
    }
}

/// Any program, in a clean environment.
pub fn command(program: &str) -> Command {
    await_permit();
    let mut command = Command::new(program);
    let inherited = INHERITED.iter().filter_map(|name| Some((name, std::env::var_os(name)?)));
    command.env_clear().envs(inherited);
    command
}

/// The program with these arguments, in a clean environment.
pub fn althing(arguments: &[&str]) -> Command {
    let mut command = command(PROGRAM);
    command.args(arguments);
    command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// Runs it to its end with something on standard input.
pub fn run_with_input(arguments: &[&str], input: &str) -> Output {
    let mut child = althing(arguments).stdin(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    child.wait_with_output().unwrap()
}

/// Runs it to its end.
pub fn run(arguments: &[&str]) -> Output {
    althing(arguments).output().unwrap()
}

/// What it printed, if it succeeded.
pub fn stdout_of(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(output.status.success(), "{arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

/// The error it printed, if it failed.
pub fn failure_of(arguments: &[&str]) -> String {
    let output = run(arguments);
    assert!(!output.status.success(), "{arguments:?} succeeded: {}", text(&output.stdout));
    text(&output.stderr)
}

pub fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

/// Polls until `found` finds something.
pub fn wait_for<T>(what: &str, mut found: impl FnMut() -> Option<T>) -> T {
    await_permit();
    wait::closely(PATIENCE, what, || Ok(found())).unwrap()
}

pub fn free_port() -> u16 {
    await_permit();
    cluster::free_port().unwrap()
}

/// Starts it in the background.
pub fn spawn(arguments: &[&str]) -> Logged {
    Logged::start(&mut althing(arguments)).unwrap()
}

/// Starts a member, and waits until it serves.
pub fn serve(mut command: Command) -> Logged {
    let mut member = Logged::start(&mut command).unwrap();
    member.wait_for_line(READY).unwrap();
    member
}

/// Lays out members, without starting them.
pub fn plan(count: usize) -> Cluster {
    await_permit();
    Cluster::plan(&Althing { binary: PROGRAM.into(), consensus: Default::default() }, count).unwrap()
}

/// Sends `requests` to a port, and returns all that it answers. The last request must close the connection.
pub fn converse(address: &str, requests: impl AsRef<[u8]>) -> String {
    let mut stream = wait_for("the port", || TcpStream::connect(address).ok());
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    stream.write_all(requests.as_ref()).unwrap();
    let mut replies = Vec::new();
    stream.read_to_end(&mut replies).unwrap();
    String::from_utf8_lossy(&replies).into_owned()
}

/// A cluster of one.
pub struct Server {
    pub process: Logged,
    pub endpoint: String,
    arguments: Vec<String>,
    /// Has the data directory, which is removed with the server.
    _layout: Cluster,
}

impl Server {
    pub fn start() -> Server {
        Server::start_with(&[])
    }

    /// Each of `flags` is `--NAME=VALUE` or `--NAME`, and replaces the usual one of that name.
    pub fn start_with(flags: &[&str]) -> Server {
        let mut layout = plan(1);
        layout.nodes[0].name = "solo".to_owned();
        // After `serve`, each name is followed by its value.
        let usual = layout.flags(0);
        let kept = usual[1..]
            .chunks(2)
            .filter(|pair| flags.iter().all(|flag| flag.split('=').next() != Some(&pair[0])));
        let mut arguments = vec![usual[0].clone()];
        arguments.extend(kept.map(|pair| pair.join("=")).chain(flags.iter().map(|flag| (*flag).to_owned())));
        let process = serve(althing(&Vec::from_iter(arguments.iter().map(String::as_str))));
        Server { process, endpoint: layout.endpoints(), arguments, _layout: layout }
    }

    /// Its arguments, for a second one that gets in its way.
    pub fn arguments(&self) -> Vec<&str> {
        self.arguments.iter().map(String::as_str).collect()
    }

    pub fn stop(&mut self, signal: Signal) -> ExitStatus {
        self.process.signal(signal).unwrap();
        self.process.wait().unwrap()
    }

    pub fn restart(&mut self) {
        self.process = serve(althing(&self.arguments()));
    }

    pub fn kill_and_restart(&mut self) {
        self.stop(Signal::KILL);
        self.restart();
    }

    /// What a client command printed.
    pub fn client(&self, arguments: &[&str]) -> String {
        stdout_of(&self.with_endpoint(arguments))
    }

    pub fn client_failure(&self, arguments: &[&str]) -> String {
        failure_of(&self.with_endpoint(arguments))
    }

    pub fn with_endpoint<'a>(&'a self, arguments: &[&'a str]) -> Vec<&'a str> {
        [&["--endpoints", self.endpoint.as_str()], arguments].concat()
    }
}

//! `althing` as a simulated process: members on their machines, and commands on the controller's.

use std::collections::BTreeMap;
use std::io;
use std::net::Ipv4Addr;
use std::os::unix::process::ExitStatusExt;
use std::process::{ExitCode, ExitStatus, Output};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use anyhow::Context;
use cluster::Node;
use cluster::process::Control;
use cluster::simulated::Simulator;
use event_schema::Kind;
use rustix::process::Signal;
use sim_env::{Machine, Process};
use types::sync::lock;

use crate::{journal, outages};

/// Stands for `exec`: the member is started again at once.
const EXIT_RESTART: i32 = 200;
const EXIT_KILLED: i32 = 137;
/// A member polls for SIGTERM, because waking it from outside would take its runtime's locks.
const SIGNAL_POLL: Duration = Duration::from_millis(200);

static MACHINES: Mutex<BTreeMap<Ipv4Addr, Machine>> = Mutex::new(BTreeMap::new());
static COMMANDS_AT: Mutex<Option<Ipv4Addr>> = Mutex::new(None);
static LOGIN: Mutex<Option<String>> = Mutex::new(None);

/// The machine with this address, which is created on first use.
pub fn machine(ip: Ipv4Addr) -> Machine {
    *lock(&MACHINES).entry(ip).or_insert_with(|| Machine::new(ip))
}

/// The machine of the clients and the operator.
pub fn controller() -> Machine {
    Machine::current().expect("the harness runs in the simulation")
}

/// Sets the `NAME:PASSWORD` of all later commands.
pub fn set_login(login: Option<&str>) {
    *lock(&LOGIN) = login.map(|login| format!("--user={login}"));
}

/// Runs `steps` with all commands on the machine at `ip`, as an operator does who has logged in there.
pub fn on_machine<T>(ip: Ipv4Addr, steps: impl FnOnce() -> T) -> T {
    *lock(&COMMANDS_AT) = Some(ip);
    let outcome = steps();
    *lock(&COMMANDS_AT) = None;
    outcome
}

/// Starts the processes of every [`cluster::Cluster`].
pub struct Launcher;

impl Simulator for Launcher {
    fn start(&self, node: &Node, arguments: Vec<String>) -> anyhow::Result<Box<dyn Control>> {
        let (machine, id, must_stop) =
            (machine(node.ip), journal::node_at(node.ip), Arc::<AtomicBool>::default());
        let mut log = std::fs::File::create(&node.log).context("cannot create the log")?;
        journal::record(id, if node.data_dir.exists() { Kind::Restart } else { Kind::Spawn }, "");
        let process = Arc::new(Mutex::new(spawn(machine, arguments.clone(), must_stop.clone())));
        let member = Member { ip: node.ip, process: process.clone(), must_stop: must_stop.clone() };
        std::thread::spawn(move || {
            loop {
                let current = *lock(&process);
                let (code, said) = (current.wait(), current.take_stderr());
                outages::note_exit(machine.ip());
                io::Write::write_all(&mut log, &said).expect("the log is on no faulty disk");
                journal::record(
                    id,
                    Kind::Crash,
                    format!("exit code {code} {}", String::from_utf8_lossy(&said)).trim_end(),
                );
                let mut process = lock(&process);
                if code != EXIT_RESTART || must_stop.load(Ordering::Relaxed) {
                    return;
                }
                journal::record(id, Kind::Restart, "");
                *process = spawn(machine, arguments.clone(), must_stop.clone());
            }
        });
        Ok(Box::new(member))
    }

    fn run(&self, mut arguments: Vec<String>) -> Output {
        // The first two are the endpoints.
        let line = arguments[2..].join(" ");
        arguments.extend(lock(&LOGIN).clone());
        let at = *lock(&COMMANDS_AT);
        let process = spawn(at.map_or_else(controller, machine), arguments, Arc::default());
        let (code, stdout, stderr) = (process.wait(), process.take_stdout(), process.take_stderr());
        let said = String::from_utf8_lossy(&stderr);
        journal::note(None, "command", format!("althing {line}: exit code {code} {said}").trim_end());
        Output { status: status(code), stdout, stderr }
    }
}

/// Starts `althing`.
pub fn spawn(machine: Machine, arguments: Vec<String>, must_stop: Arc<AtomicBool>) -> Process {
    machine.spawn(move || {
        let shutdown = async move {
            while !must_stop.load(Ordering::Relaxed) {
                tokio::time::sleep(SIGNAL_POLL).await;
            }
            "terminated"
        };
        let code =
            command_line::embedded::run(&arguments, Box::pin(shutdown), || sim_env::exit(EXIT_RESTART));
        (0..=u8::MAX).find(|number| ExitCode::from(*number) == code).map_or(1, i32::from)
    })
}

fn status(code: i32) -> ExitStatus {
    ExitStatus::from_raw(if matches!(code, EXIT_KILLED | EXIT_RESTART) {
        Signal::KILL.as_raw()
    } else {
        code << 8
    })
}

struct Member {
    ip: Ipv4Addr,
    process: Arc<Mutex<Process>>,
    must_stop: Arc<AtomicBool>,
}

impl Member {
    fn kill(&self) {
        self.must_stop.store(true, Ordering::Relaxed);
        lock(&self.process).kill();
    }
}

impl Control for Member {
    fn id(&self) -> u32 {
        self.ip.to_bits()
    }

    fn signal(&self, signal: Signal) -> io::Result<()> {
        match signal {
            Signal::KILL => self.kill(),
            Signal::TERM => {
                outages::note_stop(self.ip);
                self.must_stop.store(true, Ordering::Relaxed);
            }
            Signal::STOP => {
                journal::record(journal::node_at(self.ip), Kind::Pause, "");
                lock(&self.process).pause();
            }
            Signal::CONT => {
                journal::record(journal::node_at(self.ip), Kind::Resume, "");
                lock(&self.process).resume();
            }
            _ => return Err(io::ErrorKind::Unsupported.into()),
        }
        Ok(())
    }

    fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        let is_final = |code: &i32| *code != EXIT_RESTART || self.must_stop.load(Ordering::Relaxed);
        Ok(lock(&self.process).exit_code().filter(is_final).map(status))
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        self.kill();
    }
}

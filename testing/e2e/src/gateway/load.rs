//! Backends, and clients that send requests at a steady pace and remember every failure.

use std::process::{Command, Stdio};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::ensure;
use cluster::http::{Connection, call};
use cluster::process::Process;
use cluster::tools::scripts_dir;
use cluster::{free_ports, wait};

use super::deployment::GatewayPorts;

const CLIENTS_PER_GATEWAY: usize = 8;
const PAUSE: Duration = Duration::from_millis(20);
/// Requests before and after what happens under load.
const MARGIN: u64 = 200;

/// `clients/gateway/backend.py`. Dropping it is `kill -9`.
pub(super) struct Backend {
    pub(super) port: u16,
    _process: Process,
}

#[derive(Default)]
struct Tally {
    requests: AtomicU64,
    failures: Mutex<Vec<String>>,
    has_ended: AtomicBool,
}

impl Backend {
    pub(super) fn start() -> anyhow::Result<Backend> {
        let port = free_ports(1)?[0].0;
        let mut python = Command::new("python3");
        python
            .arg(scripts_dir().join("clients/gateway/backend.py"))
            .arg(port.to_string())
            .stderr(Stdio::null());
        let backend = Backend { port, _process: Process::start(&mut python)? };
        wait::until("a backend listens", || Ok(backend.answer_with(200).is_ok()))?;
        Ok(backend)
    }

    /// Sets the status of its answers, and returns how many requests it has had since the last call.
    pub(super) fn answer_with(&self, status: u16) -> anyhow::Result<u64> {
        Ok(call(self.port, &format!("GET /control/{status}"), "")?.parse()?)
    }
}

/// Runs `event` under load with these methods, and returns the number of requests. Any answer but 200 is an error.
pub(super) fn under_load(
    gateways: &[GatewayPorts],
    methods: &[&str],
    event: impl FnOnce() -> anyhow::Result<()>,
) -> anyhow::Result<u64> {
    let tally = Tally::default();
    let result = std::thread::scope(|scope| {
        for gateway in gateways {
            for method in methods.iter().cycle().take(CLIENTS_PER_GATEWAY) {
                scope.spawn(|| tally.run_client(gateway.proxy, method));
            }
        }
        let result = tally.wait_for_more().and_then(|()| event()).and_then(|()| tally.wait_for_more());
        tally.has_ended.store(true, Ordering::Relaxed);
        result
    });
    let (requests, failures) = (tally.requests.into_inner(), tally.failures.into_inner()?);
    ensure!(failures.is_empty(), "{} of {requests} requests failed, first: {}", failures.len(), failures[0]);
    result.map(|()| requests)
}

impl Tally {
    fn run_client(&self, port: u16, method: &str) {
        let run = || -> anyhow::Result<()> {
            let mut connection = Connection::open(port)?;
            while !self.has_ended.load(Ordering::Relaxed) {
                let response = connection.send(
                    &format!("{method} /"),
                    "",
                    if method == "GET" { "" } else { "payload" },
                )?;
                self.requests.fetch_add(1, Ordering::Relaxed);
                if response.status != 200 {
                    self.fail(format!("{method} at port {port}: {} {}", response.status, response.body));
                }
                std::thread::sleep(PAUSE);
            }
            Ok(())
        };
        if let Err(error) = run() {
            self.fail(format!("{method} at port {port}: {error}"));
        }
    }

    fn fail(&self, failure: String) {
        self.failures.lock().expect("no client panics").push(failure);
    }

    fn wait_for_more(&self) -> anyhow::Result<()> {
        let wanted = self.requests.load(Ordering::Relaxed) + MARGIN;
        wait::until("the load makes progress", || Ok(self.requests.load(Ordering::Relaxed) >= wanted))
    }
}

//! Real etcd and Althing, started with the same flags, variables and files, must behave alike.
//!
//! Althing runs through a symbolic link called `etcd`. Each scenario says what must happen, so that one which starts
//! neither server does not pass for agreement.

mod scenarios;

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::free_ports;
use cluster::process::Logged;
use cluster::tools::{self, Althing};
use tls::testing::{Authority, Wish};

use scenarios::{Probe, SCENARIOS, Scenario};

/// Scenarios that run at a time; most of their time is spent waiting for an election.
const PARALLEL: usize = 4;

/// What one server did in a scenario.
#[derive(Debug, PartialEq, Eq)]
enum Outcome {
    Refused,
    /// What each probe showed.
    Served(Vec<String>),
}

/// Runs all scenarios.
///
/// # Errors
/// The servers differ, or do not do what a scenario says.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let real = tools::etcd()?;
    let link_dir = tempfile::tempdir()?;
    let link = link_dir.path().join("etcd");
    std::os::unix::fs::symlink(&althing.binary, &link)?;
    let certificates = Authority::new();
    let member = certificates.options("member", Wish::default());
    for batch in SCENARIOS.chunks(PARALLEL) {
        let ports = free_ports(2 * batch.len())?;
        std::thread::scope(|scope| {
            let spawn = |(scenario, ports): (&'static Scenario, &[(u16, u16)])| {
                let setup = Setup::new(ports, &member, &real);
                let link = &link;
                scope.spawn(move || setup.compare(scenario, link).context(scenario.name))
            };
            let threads: Vec<_> = batch.iter().zip(ports.chunks(2)).map(spawn).collect();
            threads.into_iter().try_for_each(|thread| thread.join().expect("a scenario does not panic"))
        })?;
    }
    Ok(())
}

/// The ports and files of one scenario, which both servers use in turn.
struct Setup<'a> {
    placeholders: Vec<(&'static str, String)>,
    /// The directory of etcd's own programs.
    real: &'a Path,
}

impl<'a> Setup<'a> {
    fn new(ports: &[(u16, u16)], member: &tls::Options, real: &'a Path) -> Setup<'a> {
        let ports = ports.iter().flat_map(|(first, second)| [first.to_string(), second.to_string()]);
        let files = [&member.cert_file, &member.key_file, &member.trusted_ca_file];
        let files = files.map(|file| file.clone().unwrap_or_default().display().to_string());
        let names = ["{client}", "{peer}", "{metrics}", "{http}", "{cert}", "{key}", "{ca}"];
        Setup { placeholders: names.into_iter().zip(ports.chain(files)).collect(), real }
    }

    fn fill(&self, text: &str) -> String {
        self.placeholders.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value))
    }

    fn compare(&self, scenario: &Scenario, althing: &Path) -> anyhow::Result<()> {
        let etcd = self.observe(scenario, &self.real.join("etcd"), "").context("etcd")?;
        let ours = self.observe(scenario, althing, scenario.newer_flags).context("Althing")?;
        ensure!(etcd == ours, "etcd: {etcd:#?}\nAlthing: {ours:#?}");
        println!("ok   {}", scenario.name);
        Ok(())
    }

    fn observe(&self, scenario: &Scenario, program: &Path, more_flags: &str) -> anyhow::Result<Outcome> {
        let dir = tempfile::tempdir()?;
        fs::write(dir.path().join("etcd.yaml"), self.fill(scenario.file))?;
        let (flags, variables) = (self.fill(scenario.flags), self.fill(scenario.variables));
        let mut command = Command::new(program);
        command.args(flags.split_whitespace()).args(more_flags.split_whitespace()).current_dir(&dir);
        command.env_clear().envs(variables.split_whitespace().filter_map(|pair| pair.split_once('=')));
        let mut server = Logged::start(&mut command)?;
        let is_ready = match server.wait_for_line("ready to serve client requests") {
            Ok(_) => true,
            Err(_) if server.has_ended()? => false,
            Err(error) => return Err(error),
        };
        ensure!(is_ready != scenario.probes.is_empty(), "started: {is_ready}; its log:\n{}", server.said());
        if !is_ready {
            return Ok(Outcome::Refused);
        }
        let seen = scenario.probes.iter().map(|probe| self.probe(probe, dir.path()));
        Ok(Outcome::Served(seen.collect::<anyhow::Result<_>>().with_context(|| server.said())?))
    }

    fn probe(&self, probe: &Probe, dir: &Path) -> anyhow::Result<String> {
        let (Probe::Works(line) | Probe::Fails(line) | Probe::Agrees(line) | Probe::Prints(line)) = probe;
        let line = self.fill(line);
        let mut words = line.split_whitespace();
        let mut command = match words.next() {
            Some("etcdctl") => Command::new(self.real.join("etcdctl")),
            _ => Command::new("curl"),
        };
        if line.starts_with("curl") {
            command.args([
                "--disable",
                "--silent",
                "--show-error",
                "--fail",
                "--noproxy",
                "*",
                "--max-time",
                "30",
            ]);
        }
        let output = command.args(words).current_dir(dir).output().with_context(|| line.clone())?;
        let works = output.status.success();
        let is_expected = matches!(probe, Probe::Agrees(_)) || works != matches!(probe, Probe::Fails(_));
        ensure!(is_expected, "{line}: {output:?}");
        Ok(match probe {
            Probe::Prints(_) => format!("{line}: {}", String::from_utf8_lossy(&output.stdout)),
            _ => format!("{line}: {works}"),
        })
    }
}

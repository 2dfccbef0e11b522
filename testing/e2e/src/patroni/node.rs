//! One Patroni process and its PostgreSQL, on loopback.

use std::fs::{self, File};
use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use anyhow::Context;
use cluster::process::Process;
use cluster::{free_ports, http, tools};
use rustix::process::geteuid;
use serde_json::{Value, json};
use tempfile::TempDir;

const PACKAGES: [&str; 2] = ["patroni[consul,etcd3,zookeeper]==4.1.5", "psycopg2-binary==2.9.13"];

/// PostgreSQL refuses to run as root.
const NOBODY: u32 = 65_534;

/// The programs, and a directory that the user who runs them may write to.
pub struct Installation {
    postgresql: PathBuf,
    dir: TempDir,
}

impl Installation {
    /// Installs what is missing.
    ///
    /// # Errors
    /// If the packages cannot be had.
    pub fn new() -> anyhow::Result<Installation> {
        let postgresql = tools::postgresql()?;
        let dir = tempfile::Builder::new().prefix("althing-e2e-").tempdir()?;
        // A copy, because the checkout may be in a home directory that other users cannot enter.
        let python = tools::system_python_with("patroni", &PACKAGES)?;
        let venv = python.ancestors().nth(2).context("the interpreter is in a virtual environment")?;
        tools::run(Command::new("cp").arg("--recursive").args([venv, &dir.path().join("venv")]))?;
        if geteuid().is_root() {
            chown(dir.path(), Some(NOBODY), Some(NOBODY))?;
        }
        Ok(Installation { postgresql, dir })
    }

    /// With a clean environment, and never as root.
    fn command(&self, program: &Path) -> Command {
        let mut command = Command::new(program);
        command.current_dir(&self.dir).env_clear().env("PATH", "/usr/bin:/bin").env("HOME", self.dir.path());
        if geteuid().is_root() {
            command.uid(NOBODY).gid(NOBODY);
        }
        command
    }
}

/// A running node. Dropping it ends Patroni and PostgreSQL.
pub struct Node<'i> {
    /// Its name in Patroni's cluster.
    pub name: &'static str,
    installation: &'i Installation,
    api_port: u16,
    sql_port: u16,
    process: Option<Process>,
}

impl<'i> Node<'i> {
    /// Starts a node that keeps its state in the members at `endpoints`.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start(
        installation: &'i Installation,
        name: &'static str,
        endpoints: &str,
    ) -> anyhow::Result<Node<'i>> {
        // `retry_timeout` is three times the default, so that a slow machine restarts the members within it.
        let settings = json!({ "ttl": 70, "loop_wait": 1, "retry_timeout": 30 });
        Node::start_on(installation, name, ("etcd3", json!({ "hosts": endpoints })), settings)
    }

    /// The same with another section for its store, and other settings for the cluster.
    ///
    /// # Errors
    /// If it cannot be started.
    pub fn start_on(
        installation: &'i Installation,
        name: &'static str,
        store: (&str, Value),
        settings: Value,
    ) -> anyhow::Result<Node<'i>> {
        let (api_port, sql_port) = free_ports(1)?[0];
        let mut node = Node { name, installation, api_port, sql_port, process: None };
        fs::write(node.path("yml"), node.configuration(store, settings).to_string())?;
        let log = File::create(node.path("log"))?;
        let mut patroni = installation.command(&installation.dir.path().join("venv/bin/python"));
        patroni.args(["-m", "patroni"]).arg(node.path("yml")).stdout(log.try_clone()?).stderr(log);
        node.process = Some(Process::start(&mut patroni)?);
        Ok(node)
    }

    /// JSON is YAML.
    fn configuration(&self, (section, store): (&str, Value), settings: Value) -> Value {
        let (api, sql) = (format!("127.0.0.1:{}", self.api_port), format!("127.0.0.1:{}", self.sql_port));
        json!({
            "scope": "e2e",
            "name": self.name,
            section: store,
            "restapi": { "listen": api, "connect_address": api },
            "watchdog": { "mode": "off" },
            "bootstrap": {
                "dcs": settings,
                "initdb": ["no-sync"],
            },
            "postgresql": {
                "listen": sql,
                "connect_address": sql,
                "data_dir": self.path("data"),
                "bin_dir": self.installation.postgresql,
                "pgpass": self.path("pgpass"),
                "authentication": {
                    "superuser": { "username": "postgres" },
                    "replication": { "username": "replicator" },
                },
                "pg_hba": ["host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust"],
                // Patroni warns if its loop runs during a copy. This one takes two loops or more, so every store's run has that warning.
                "basebackup": ["no-sync", { "checkpoint": "fast" }, { "max-rate": "4M" }],
                "parameters": { "unix_socket_directories": "", "fsync": "off", "shared_buffers": "16MB" },
            },
        })
    }

    /// Whether Patroni's health check for a role, `primary` or `replica`, passes.
    pub fn is(&self, role: &str) -> bool {
        self.get(role).is_some_and(|answer| answer.split(' ').nth(1) == Some("200"))
    }

    /// When Patroni last read its state from the members, in seconds since the epoch.
    pub fn dcs_last_seen(&self) -> Option<u64> {
        let status: Value = serde_json::from_str(self.get("patroni")?.split_once("\r\n\r\n")?.1).ok()?;
        status["dcs_last_seen"].as_u64()
    }

    /// Runs statements, and returns the bare result.
    ///
    /// # Errors
    /// If PostgreSQL refuses them.
    pub fn sql(&self, statements: &str) -> anyhow::Result<String> {
        let server = format!("host=127.0.0.1 port={} user=postgres", self.sql_port);
        let mut psql = self.postgresql("psql");
        psql.args(["--no-psqlrc", "--tuples-only", "--no-align", "--command", statements, &server]);
        Ok(tools::run(&mut psql)?.trim().to_owned())
    }

    /// What Patroni and PostgreSQL have written so far.
    pub fn log(&self) -> String {
        fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    /// Its last lines.
    pub fn log_tail(&self) -> String {
        let log = self.log();
        let lines: Vec<&str> = log.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }

    fn get(&self, path: &str) -> Option<String> {
        http::get(("127.0.0.1", self.api_port), &format!("/{path}")).ok()
    }

    fn postgresql(&self, program: &str) -> Command {
        self.installation.command(&self.installation.postgresql.join(program))
    }

    fn path(&self, extension: &str) -> PathBuf {
        self.installation.dir.path().join(self.name).with_extension(extension)
    }
}

impl Drop for Node<'_> {
    /// Patroni goes first, or it would start PostgreSQL again.
    fn drop(&mut self) {
        self.process = None;
        let mut stop = self.postgresql("pg_ctl");
        stop.args(["stop", "--mode", "immediate", "--pgdata"]).arg(self.path("data"));
        // It fails if PostgreSQL never started.
        drop(stop.stdout(Stdio::null()).stderr(Stdio::null()).status());
    }
}

//! A process that runs as a container would. `testing/e2e/helm/container.sh` sets up its network, its root and its user.

use std::fs::{self, File};
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use anyhow::Context;
use cluster::tools;
use rustix::process::{Pid, Signal, kill_process};

/// The suite's own address on the pods' network.
pub const BRIDGE_IP: Ipv4Addr = pod_ip(1);

/// The base image's search path.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

const LOG_TAIL_LINES: usize = 12;

/// An address on the pods' network.
pub const fn pod_ip(host: u8) -> Ipv4Addr {
    Ipv4Addr::new(10, 244, 0, host)
}

/// Creates the pods' network in this process's network namespace.
pub fn create_bridge() -> anyhow::Result<()> {
    // Without an address of its own, a bridge changes it as its ports come and go.
    let bridge = "link add pods address 02:00:00:00:00:01 type bridge";
    for line in
        ["link set lo up", bridge, &format!("address add {BRIDGE_IP}/24 dev pods"), "link set pods up"]
    {
        tools::run(Command::new("ip").args(line.split(' ')))?;
    }
    Ok(())
}

#[derive(Clone, Copy)]
pub struct User {
    pub uid: u32,
    pub gid: u32,
    /// The group that owns the volumes.
    pub fs_group: u32,
}

/// A file or directory of this machine, and its path in the container.
#[derive(Clone)]
pub struct Mount {
    source: PathBuf,
    target: String,
    option: &'static str,
}

impl Mount {
    pub fn read_only(source: &Path, target: &str) -> Mount {
        Mount { source: source.to_owned(), target: target.to_owned(), option: "ro" }
    }

    pub fn writable(source: &Path, target: &str) -> Mount {
        Mount { option: "rw", ..Mount::read_only(source, target) }
    }
}

/// What a container is started with.
pub struct ContainerSpec {
    /// For its root and its log.
    pub dir: PathBuf,
    pub ip: Ipv4Addr,
    pub user: User,
    /// Everything that it sees, but for `/proc` and two devices.
    pub mounts: Vec<Mount>,
    pub variables: Vec<(String, String)>,
    pub command: Vec<String>,
}

/// A running container. Dropping it kills it.
pub struct Container {
    spec: ContainerSpec,
    process: Child,
}

impl Container {
    pub fn start(spec: ContainerSpec) -> anyhow::Result<Container> {
        let log = File::options().create(true).append(true).open(spec.dir.join("log"))?;
        let User { uid, gid, fs_group } = spec.user;
        let mut command = command_with(&spec.variables, "unshare");
        command
            .args(["--net", "--mount", "bash"])
            .args([tools::scripts_dir().join("helm/container.sh"), spec.dir.join("root")])
            .args([spec.ip.to_string(), format!("{uid}:{gid}"), fs_group.to_string()]);
        let devices = ["/dev/null", "/dev/urandom"].map(|path| Mount::writable(Path::new(path), path));
        for Mount { source, target, option } in spec.mounts.iter().chain(&devices) {
            command.arg(option).arg(source).arg(target);
        }
        command.arg("--").args(&spec.command).stdin(Stdio::null()).stdout(log.try_clone()?).stderr(log);
        Ok(Container { process: command.spawn().context("cannot start unshare")?, spec })
    }

    /// Runs another command in it, as `kubectl exec` does.
    pub fn exec(&self, words: &[&str]) -> anyhow::Result<String> {
        let User { uid, gid, .. } = self.spec.user;
        tools::run(
            command_with(&self.spec.variables, "nsenter")
                .env("ETCDCTL_COMMAND_TIMEOUT", "30s")
                .args(["--target", &self.process.id().to_string(), "--net", "--mount", "--root", "--wd"])
                .args([format!("--setuid={uid}"), format!("--setgid={gid}")])
                .args(words),
        )
    }

    /// Asks it to stop. It must not have ended yet.
    pub fn terminate(&self) -> anyhow::Result<()> {
        Ok(kill_process(Pid::from_child(&self.process), Signal::TERM)?)
    }

    pub fn exit_status(&mut self) -> anyhow::Result<Option<ExitStatus>> {
        Ok(self.process.try_wait()?)
    }

    pub fn log_tail(&self) -> String {
        log_tail(&self.spec.dir)
    }
}

impl Drop for Container {
    fn drop(&mut self) {
        // It may have ended already.
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// The last lines that the containers in `dir` have written.
pub fn log_tail(dir: &Path) -> String {
    let log = fs::read_to_string(dir.join("log")).unwrap_or_default();
    let lines: Vec<&str> = log.lines().collect();
    lines[lines.len().saturating_sub(LOG_TAIL_LINES)..].join("\n")
}

fn command_with(variables: &[(String, String)], program: &str) -> Command {
    let mut command = Command::new(program);
    command.env_clear().env("PATH", PATH).envs(variables.iter().cloned());
    command
}

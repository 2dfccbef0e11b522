//! Two job managers of Flink, a task manager and a job. The active job manager and Althing's leader are killed together.

use std::fs;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, ensure};
use cluster::free_ports;
use cluster::tools::{self, Althing};
use serde_json::Value;

use super::service::{Service, java, package_dir};
use crate::zookeeper::java::compile;
use crate::zookeeper::members;

const PACKAGE: &str = "apache-flink-libraries==2.3.0";
const JOB: &str = "CountingJob";

/// The package has no start scripts, which would work out the sizes of memory.
const FIXED_SETTINGS: &str = "
jobmanager.rpc.address: 127.0.0.1
jobmanager.bind-host: 127.0.0.1
rest.address: 127.0.0.1
rest.bind-address: 127.0.0.1
taskmanager.host: 127.0.0.1
taskmanager.bind-host: 127.0.0.1
taskmanager.cpu.cores: 1
taskmanager.memory.task.heap.size: 128m
taskmanager.memory.task.off-heap.size: 0m
taskmanager.memory.framework.heap.size: 128m
taskmanager.memory.framework.off-heap.size: 128m
taskmanager.memory.managed.size: 16m
taskmanager.memory.network.min: 16m
taskmanager.memory.network.max: 16m
taskmanager.memory.jvm-metaspace.size: 256m
taskmanager.memory.jvm-overhead.min: 64m
taskmanager.memory.jvm-overhead.max: 64m
pekko.ask.timeout: 60 s
";

/// The start scripts would open these packages. Pekko's default of 10 s is too short on a busy machine.
const JVM_FLAGS: [&str; 3] = [
    "--add-opens=java.base/java.lang=ALL-UNNAMED",
    "--add-opens=java.base/java.util=ALL-UNNAMED",
    "-Dpekko.remote.classic.startup-timeout=120s",
];

struct Flink {
    jars: PathBuf,
    dir: PathBuf,
    zookeeper: String,
}

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let jars = package_dir("flink", PACKAGE, "pyflink/lib")?;
    let classes = compile(JOB, &[format!("engines/{JOB}.java")], &jars.join("*").display().to_string())?;
    let mut cluster = members::start(althing, 3)?;
    let flink =
        Flink { jars, dir: cluster.dir().to_owned(), zookeeper: members::connection_string(&cluster) };
    let jar = flink.dir.join("job.jar");
    tools::run(Command::new("jar").args(["--create", "--file"]).arg(&jar).arg("-C").arg(classes).arg("."))?;

    let mut active = flink.job_manager("job-manager-1")?;
    active.wait_for("is elected", "/overview", |cluster| cluster["taskmanagers"] == 0)?;
    let mut standby = flink.job_manager("job-manager-2")?;
    let _task_manager = flink.task_manager()?;
    standby.wait_for("sees the task manager", "/overview", |cluster| cluster["taskmanagers"] == 1)?;
    let mut submit = flink.command("client", "client.cli.CliFrontend", 0)?;
    tools::run(submit.args(["run", "--detached", "--class", JOB]).arg(jar))?;
    let jobs = active.wait_for("has the job", "/jobs", |list| list["jobs"][0]["status"] == "RUNNING")?;
    let path = format!("/jobs/{}/checkpoints", jobs["jobs"][0]["id"].as_str().context("the job has no id")?);
    let before = active.wait_for("takes checkpoints", &path, |stats| latest(stats, "completed") >= 3)?;
    let completed = latest(&before, "completed");
    println!("Flink: a job has completed checkpoint {completed}, and a second job manager stands by");

    let leader = members::leader(&cluster)?;
    drop(active);
    cluster.kill(&[leader])?;
    let killed = Instant::now();
    let after = standby.wait_for("resumes the job", &path, |stats| {
        latest(stats, "restored") > 0 && latest(stats, "completed") > latest(stats, "restored")
    })?;
    let restored = latest(&after, "restored");
    ensure!(restored >= completed, "the job resumed from checkpoint {restored}, which is not its latest");
    println!(
        "Flink: the job resumed from checkpoint {restored}, and completed the next {:.0?} after both kills",
        killed.elapsed()
    );
    Ok(())
}

/// The id of the latest checkpoint of this kind, or 0.
fn latest(statistics: &Value, kind: &str) -> u64 {
    statistics["latest"][kind]["id"].as_u64().unwrap_or(0)
}

impl Flink {
    fn job_manager(&self, name: &str) -> anyhow::Result<Service> {
        self.service(name, "runtime.entrypoint.StandaloneSessionClusterEntrypoint")
    }

    fn task_manager(&self) -> anyhow::Result<Service> {
        self.service("task-manager", "runtime.taskexecutor.TaskManagerRunner")
    }

    fn service(&self, name: &str, class: &str) -> anyhow::Result<Service> {
        let (rest_port, _) = free_ports(1)?[0];
        let mut command = self.command(name, class, rest_port)?;
        Service::start(name, &self.dir, rest_port, command.arg("--configDir").arg(self.dir.join(name)))
    }

    /// Writes the configuration of the process `name` into a directory of that name.
    fn command(&self, name: &str, class: &str, rest_port: u16) -> anyhow::Result<Command> {
        let (shared, own) = (self.dir.display(), self.dir.join(name));
        let settings = format!(
            "high-availability.type: zookeeper\n\
             high-availability.zookeeper.quorum: {}\n\
             high-availability.zookeeper.client.session-timeout: 20 s\n\
             high-availability.storageDir: file://{shared}/recovery\n\
             execution.checkpointing.dir: file://{shared}/checkpoints\n\
             rest.port: {rest_port}{FIXED_SETTINGS}",
            self.zookeeper
        );
        fs::create_dir(&own)?;
        fs::write(own.join("config.yaml"), settings)?;
        let mut command = java(&self.jars, &own);
        command.args(JVM_FLAGS);
        command
            .env("FLINK_CONF_DIR", own)
            .arg("-Dlog4j2.level=INFO")
            .arg(format!("org.apache.flink.{class}"));
        Ok(command)
    }
}

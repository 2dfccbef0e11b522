//! Two standalone masters of Spark and a worker. The active master and Althing's leader are killed together.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Instant;

use anyhow::ensure;
use cluster::free_ports;
use cluster::tools::Althing;
use serde_json::Value;

use super::service::{Service, java, package_dir};
use crate::zookeeper::java::provide_jdk;
use crate::zookeeper::members;

const PACKAGE: &str = "pyspark==4.3.0";
const STATUS: &str = "/json/";

struct Spark {
    jars: PathBuf,
    dir: PathBuf,
}

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    provide_jdk()?;
    let jars = package_dir("spark", PACKAGE, "pyspark/jars")?;
    let mut cluster = members::start(althing, 3)?;
    let spark = Spark { jars, dir: cluster.dir().to_owned() };
    let ports = free_ports(3)?;

    let mut active = spark.master("master-1", ports[0], &members::connection_string(&cluster))?;
    active.wait_for("is elected", STATUS, |master| master["status"] == "ALIVE")?;
    let mut standby = spark.master("master-2", ports[1], &members::connection_string(&cluster))?;
    let _worker =
        spark.worker(ports[2], &format!("spark://127.0.0.1:{},127.0.0.1:{}", ports[0].0, ports[1].0))?;
    let before = active.wait_for("has a worker", STATUS, is_active_with_worker)?;
    standby.wait_for("stands by", STATUS, |master| master["status"] == "STANDBY")?;
    println!("Spark: one master is active with a worker, and one stands by");

    let leader = members::leader(&cluster)?;
    drop(active);
    cluster.kill(&[leader])?;
    let killed = Instant::now();
    let after = standby.wait_for("takes over", STATUS, is_active_with_worker)?;
    ensure!(after["workers"][0]["id"] == before["workers"][0]["id"], "the worker is another one: {after}");
    println!("Spark: the standby took over with the worker {:.0?} after both kills", killed.elapsed());
    Ok(())
}

fn is_active_with_worker(master: &Value) -> bool {
    master["status"] == "ALIVE" && master["aliveworkers"] == 1
}

impl Spark {
    fn master(&self, name: &str, ports: (u16, u16), zookeeper: &str) -> anyhow::Result<Service> {
        let properties = [
            "-Dspark.deploy.recoveryMode=ZOOKEEPER",
            &format!("-Dspark.deploy.zookeeper.url={zookeeper}"),
            "-Dspark.master.rest.enabled=false",
        ];
        let mut command = self.command("master.Master", &properties, ports);
        Service::start(name, &self.dir, ports.1, &mut command)
    }

    fn worker(&self, ports: (u16, u16), masters: &str) -> anyhow::Result<Service> {
        let mut command = self.command("worker.Worker", &[], ports);
        command
            .args(["--cores", "1", "--memory", "512m", "--work-dir"])
            .arg(self.dir.join("work"))
            .arg(masters);
        Service::start("worker", &self.dir, ports.1, &mut command)
    }

    fn command(&self, class: &str, properties: &[&str], (port, web_port): (u16, u16)) -> Command {
        let mut command = java(&self.jars, &self.dir);
        command
            .env("SPARK_LOCAL_IP", "127.0.0.1")
            .env("SPARK_HOME", self.jars.parent().unwrap_or(Path::new("/")));
        command.args(properties).arg(format!("org.apache.spark.deploy.{class}"));
        command.args([
            "--host",
            "127.0.0.1",
            "--port",
            &port.to_string(),
            "--webui-port",
            &web_port.to_string(),
        ]);
        command
    }
}

//! Two RabbitMQ brokers, each beside its own member, find each other by their nodes' names.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::free_port;
use cluster::process::{Process, with_log};
use cluster::tools::{self, Althing};
use cluster::wait::until_ok;

use super::member_nodes::Site;
use super::setup::script;

/// Installing these packages would start services. They come from the machine's own release, since Erlang needs its libraries.
const UNPACK: &str = "apt-get update
    apt-get download rabbitmq-server erlang-{base,asn1,crypto,eldap,inets,mnesia,os-mon,public-key,runtime-tools,ssl,syntax-tools,tools,xmerl}
    for package in *.deb; do dpkg-deb --extract $package .; rm $package; done
    touch unpacked";

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let packages = unpack()?;
    let site = Site::start(althing)?;
    let shared_port = free_port()?;
    let mut brokers = Vec::new();
    for (number, consul_port) in (1..=2).zip(site.ports) {
        let dir = site.cluster.dir().join(format!("broker{number}"));
        fs::create_dir(&dir)?;
        let epmd_port = free_port()?;
        let mut epmd = Command::new(packages.join("usr/bin/epmd"));
        let epmd = Process::start(epmd.args([
            "-address",
            "127.0.0.11,127.0.0.12",
            "-port",
            &epmd_port.to_string(),
        ]))?;
        let numbers = [number, consul_port, epmd_port, shared_port, free_port()?].map(|it| it.to_string());
        let mut command = Command::new(script("rabbitmq.sh"));
        let (broker, log) = Process::logged(&dir, command.current_dir(&dir).arg(&packages).args(numbers))?;
        await_line(&log, "Server startup complete")?;
        brokers.push((log, broker, epmd));
    }
    for ((log, ..), peer) in brokers.iter().zip(["n2", "n1"]) {
        await_line(log, &format!("rabbit on node rabbit@{peer} up"))?;
    }
    site.await_service("rabbitmq", &["n1", "n2"])?;
    println!("ok   rabbit@n1 and rabbit@n2 form one cluster, and each is registered on its member's node");
    Ok(())
}

fn await_line(log: &Path, words: &str) -> anyhow::Result<()> {
    let has_line = || {
        ensure!(fs::read_to_string(log)?.contains(words), "it has not");
        Ok(())
    };
    with_log(log, until_ok(&format!("a broker logs {words:?}"), has_line))
}

fn unpack() -> anyhow::Result<PathBuf> {
    let dir = tools::tools_dir()?.join("rabbitmq");
    if !dir.join("unpacked").is_file() {
        fs::create_dir_all(&dir)?;
        tools::run(Command::new("bash").current_dir(&dir).args(["-ec", UNPACK]))
            .context("Debian's apt is needed")?;
    }
    Ok(dir)
}

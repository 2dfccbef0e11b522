//! A cluster under load turns encryption on and rotates its key, one member at a time. Each conversion is killed a few times.

use std::time::{Duration, Instant};

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, eventually};
use rustix::process::Signal;
use workloads::etcd::LoadOptions;

use super::members::Members;
use super::search::{Files, Marker};
use crate::outages::EtcdLoad;
use crate::plug;

const LOAD: LoadOptions = LoadOptions {
    writers: 8,
    readers: 2,
    keys: 64,
    think_time: Duration::from_millis(20),
    operation_timeout: Duration::from_secs(10),
    seed: 1,
};

/// So little of the log is kept that a member which was away gets a checkpoint.
const FLAGS: [&str; 2] = ["--snapshot-count=50", "--snapshot-catchup-entries=10"];

/// How long a member stays away, and how long the cluster serves before the next one goes.
const PAUSE: Duration = Duration::from_secs(1);
/// The first member stays away until the leader has stopped keeping the log for it.
const LONG_ABSENCE: Duration = Duration::from_secs(8);

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut members = Members::prepare(althing, 3, false, &FLAGS)?;
    members.start(&[""; 3])?;
    let marker = Marker::new("a key and its value".to_owned());
    eventually(|| members.ports[0].althing.run(&format!("put {0} {0}", marker.text)))?;
    let endpoints = members.ports.iter().map(|ports| format!("http://127.0.0.1:{}", ports.http));
    let load = EtcdLoad::start(endpoints, LOAD)?;

    let mut interrupted = 0;
    for letters in ["a", "ba", "b"] {
        for member in 0..3 {
            members.cluster.stop(member, Signal::KILL)?;
            if letters != "b" {
                interrupted += kill_conversions(&mut members, member, letters)?;
            }
            std::thread::sleep(if member == 0 { LONG_ABSENCE } else { PAUSE });
            members.spawn(member, letters)?;
            members.wait_until_converted(member, letters)?;
            std::thread::sleep(PAUSE);
        }
        println!("every member has the keys {letters:?}");
    }
    plug::judge(&load.finish()?)?;
    ensure!(interrupted > 0, "no kill hit a conversion");
    let installs = members.cluster.nodes.iter().map(|node| {
        Ok(std::fs::read_to_string(&node.log)?.matches("installed a checkpoint from a peer").count())
    });
    let installs = installs.sum::<anyhow::Result<usize>>()?;
    ensure!(installs > 0, "no member fetched a checkpoint");
    for ports in &members.ports {
        ports.althing.prints(&format!("get {}", marker.text), &marker.text)?;
    }
    members.stop_all(Signal::KILL)?;
    (0..3).try_for_each(|member| Files::read(members.data_dir(member))?.hide(&[&marker]))?;
    println!(
        "{interrupted} conversions were killed halfway, {installs} checkpoints fetched; no file holds the marker"
    );

    let repair =
        format!("repair-quorum --data-dir {} {}", members.data_dir(0).display(), members.key_flag("b")?);
    members.ports[0].althing.run(&format!("{repair} --i-accept-data-loss"))?;
    members.start(&["b"])?;
    members.ports[0].althing.prints(&format!("get {}", marker.text), &marker.text)?;
    println!("repair-quorum lets an encrypted member go on alone");
    Ok(())
}

/// Starts a member and kills it as soon as it copies its log, and again when it copies its state. Returns how many kills left a copy.
fn kill_conversions(members: &mut Members, member: usize, letters: &str) -> anyhow::Result<usize> {
    let mut interrupted = 0;
    for name in ["log", "state"] {
        let draft = members.data_dir(member).join(format!("member/{name}.converting"));
        let (log, deadline) = (members.cluster.nodes[member].log.clone(), Instant::now() + PATIENCE);
        let starts =
            || Ok::<_, std::io::Error>(std::fs::read_to_string(&log)?.matches("\"started\"").count());
        let starts_before = starts()?;
        members.spawn(member, letters)?;
        while !draft.exists() && starts()? == starts_before {
            ensure!(
                Instant::now() < deadline,
                "the member does not start:\n{}",
                members.cluster.log_tail(member)
            );
            std::thread::sleep(Duration::from_micros(500));
        }
        members.cluster.stop(member, Signal::KILL)?;
        interrupted += usize::from(draft.exists());
    }
    Ok(interrupted)
}

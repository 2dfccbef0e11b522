//! A member without room for a copy of its data starts all the same, shows that it is not converted, and converts once there is room.

use std::fs::{self, File};
use std::io;

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::{PATIENCE, eventually};
use rustix::process::Signal;

use super::members::Members;
use super::search::{Files, Marker};
use crate::bad_input::disks::SmallDisk;

/// Enough to serve, and too little for a copy of the log.
const FREE_BYTES: u64 = 1 << 20;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let disk = SmallDisk::mount("16m")?;
    let mut members = Members::prepare(althing, 1, false, &[])?;
    members.cluster.nodes[0].data_dir = disk.dir.path().join("data");
    let (client, marker) = (members.ports[0].althing.clone(), Marker::new("a value".to_owned()));
    members.start(&[""])?;
    eventually(|| client.run(&format!("put key {}", marker.text)))?;
    members.stop_all(Signal::TERM)?;

    let filler_path = disk.dir.path().join("filler");
    let mut filler = File::create(&filler_path)?;
    io::copy(&mut io::repeat(1), &mut filler).ok(); // until the disk is full
    filler.set_len(filler.metadata()?.len() - FREE_BYTES)?;
    drop(filler);
    members.spawn(0, "a")?;
    members.cluster.wait_until_serving_within(PATIENCE, 0)?;
    client.prints("get key", &marker.text)?;
    let series = members.key_series(0)?;
    ensure!(series.len() == 2, "it looks converted: {series:?}");
    members.stop_all(Signal::TERM)?;

    fs::remove_file(filler_path)?;
    members.start(&["a"])?;
    client.prints("get key", &marker.text)?;
    members.stop_all(Signal::KILL)?;
    Files::read(members.data_dir(0))?.hide(&[&marker])?;
    println!(
        "a member on a full disk serves, shows that it is not converted, and converts once there is room"
    );
    Ok(())
}

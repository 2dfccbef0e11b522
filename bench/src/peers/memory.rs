//! The memory for each key, of one member beside Valkey.

use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::redis::Connection;
use e2e::redis::members;

use super::run::positive;
use super::{Kind, Run, valkey};
use crate::usage::resident_bytes;

/// For buffers and freed pages to return to the system.
const SETTLE: Duration = Duration::from_secs(6);

const KEYS: [(&str, &str); 2] = [
    ("key with a string of 10 bytes", "set key:__rand_int__ 0123456789"),
    (
        "key with a hash of 5 fields",
        "hset user:__rand_int__ name alice email alice@example.com age 31 city Oslo plan free",
    ),
];

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let extent = run.extent.clone();
    let keys = 5 * extent.keys;
    for (workload, command) in KEYS {
        // Returns the process, and its memory while it was empty.
        let fill = |pid: u32, port: u16| {
            let before = resident_bytes(pid)?;
            valkey::write_each(port, keys, command, &extent)?;
            let stored = Connection::open(port)?.call("dbsize")?;
            ensure!(stored == keys.to_string(), "{stored} of {keys} keys are stored");
            Ok((pid, before))
        };
        let valkey = valkey::start(&valkey::DURABLE)?;
        let theirs = fill(valkey.process.id(), valkey.port)?;
        let ours = run.start(|build| {
            let cluster = members::start(build, 1)?;
            Ok((fill(cluster.pid(0).context("the member has ended")?, cluster.port("redis", 0))?, cluster))
        })?;
        std::thread::sleep(SETTLE);
        let each =
            |(pid, before)| positive(resident_bytes(pid)?.saturating_sub(before) as f64 / f64::from(keys));
        let bytes = ours.iter().map(|(filled, _)| each(*filled)).collect::<anyhow::Result<Vec<_>>>()?;
        run.add((Kind::Memory, "Valkey", workload), Some(each(theirs)?), &bytes);
    }
    Ok(())
}

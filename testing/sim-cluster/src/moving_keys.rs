//! Reshards of the healthy cluster. Cluster clients list the keys meanwhile, and a power cut follows under `--durability memory`.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use cluster::redis::{Connection, Reply};
use cluster::wait::{eventually, until_ok};
use operator::Machines;
use workloads::inserts::Set;
use workloads::net;
use workloads::redis::RedisKeys;

use crate::power_cuts::{cut_all, set_durability};
use crate::scenario::await_replicas;
use crate::site::Site;

/// It has two shards.
pub const KEYSPACE: &str = "spreading";

/// Every attempt of a reshard moves some.
const KEYS: usize = 400;
const PAUSE: Duration = Duration::from_millis(20);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let mut client = eventually(|| RedisKeys(KEYSPACE).connect(port))?;
    for number in 0..KEYS {
        eventually(|| client.call(&format!("set moved{number} 1")))?;
    }
    let listings = list_during_reshard(site, 3)? + list_during_reshard(site, 2)?;

    // The keys are synced, and only the reshard writes afterwards.
    set_durability(site, KEYSPACE, "memory")?;
    site.admin().run(&format!("keyspace reshard {KEYSPACE} --shards 3"))?;
    cut_all(site)?;
    until_ok("every key is back after a reshard and a power cut", || {
        sleep(50 * PAUSE);
        let mut client = RedisKeys(KEYSPACE).connect(port)?;
        for number in 0..KEYS {
            ensure!(client.call(&format!("get moved{number}"))? == "1", "moved{number} is lost");
        }
        Ok(())
    })?;
    await_replicas(&site.admin())?;
    set_durability(site, KEYSPACE, "disk")?;
    Ok(format!("{listings} listings during reshards had every key, and a power cut after one lost none"))
}

/// Returns the number of listings.
fn list_during_reshard(site: &Site, shards: usize) -> anyhow::Result<usize> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let admin = site.admin();
    let resharding =
        std::thread::spawn(move || admin.run(&format!("keyspace reshard {KEYSPACE} --shards {shards}")));
    let mut count = 0;
    while !resharding.is_finished() {
        sleep(PAUSE);
        let list = if count % 2 == 0 { keys } else { scan };
        // Knobs and leader moves can cause errors, which claim nothing.
        let Ok(answers) = ask_primaries(port, list, count % 4 < 2) else { continue };
        let all = BTreeSet::from_iter(answers.iter().flatten());
        ensure!(
            all.len() == KEYS,
            "on the way to {shards} shards, the primaries list {} of {KEYS} keys",
            all.len()
        );
        for answer in &answers {
            ensure!(BTreeSet::from_iter(answer).len() == answer.len(), "a primary lists a key twice");
        }
        count += 1;
    }
    resharding.join().ok().context("the operator panicked")??;
    ensure!(count >= 2, "only {count} listings have succeeded during a reshard");
    Ok(count)
}

/// As a cluster client that connects to each primary only when its turn has come.
fn ask_primaries(
    port: SocketAddr,
    list: fn(&mut Connection) -> anyhow::Result<Vec<String>>,
    is_reversed: bool,
) -> anyhow::Result<Vec<Vec<String>>> {
    let mut primaries = BTreeSet::new();
    for range in call(&mut net::redis(port)?, "cluster slots")? {
        let text = range.flat();
        let [_, _, host, port, ..] = Vec::from_iter(text.split(' '))[..] else {
            bail!("no primary in {text}")
        };
        primaries.insert(format!("{host}:{port}").parse::<SocketAddr>()?);
    }
    let mut primaries = Vec::from_iter(primaries);
    if is_reversed {
        primaries.reverse();
    }
    primaries.into_iter().map(|primary| list(&mut net::redis(primary)?)).collect()
}

fn keys(connection: &mut Connection) -> anyhow::Result<Vec<String>> {
    Ok(call(connection, "keys moved*")?.iter().map(Reply::flat).collect())
}

fn scan(connection: &mut Connection) -> anyhow::Result<Vec<String>> {
    let mut cursor = "0".to_owned();
    let mut found = Vec::new();
    loop {
        let reply = call(connection, &format!("scan {cursor} match moved* count 50"))?;
        let [next, Reply::List(keys)] = &reply[..] else { bail!("SCAN answers {reply:?}") };
        found.extend(keys.iter().map(Reply::flat));
        cursor = next.flat();
        if cursor == "0" {
            return Ok(found);
        }
    }
}

fn call(connection: &mut Connection, line: &str) -> anyhow::Result<Vec<Reply>> {
    connection.send_lines(&[line])?;
    match connection.read()? {
        Reply::List(elements) => Ok(elements),
        other => bail!("{line} is answered with {other:?}"),
    }
}

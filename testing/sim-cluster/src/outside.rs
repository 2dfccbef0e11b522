//! Something outside the healthy cluster hangs: the name server, and then the share for backups. The members serve, and `doctor` names the cause.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, eventually_within};
use operator::Machines;
use rustix::process::Signal;
use workloads::net;

use crate::scenario::await_replicas;
use crate::site::Site;

/// Its members know each other by host names, and write backups to [`SHARE`].
pub const SERVICE: &str = "outside-hangs";
pub const KEYSPACE: &str = "inside";
pub const SHARE: &str = "backup-share";

/// Allows for a start and a few elections.
const SERVES_WITHIN: Duration = Duration::from_secs(15);
/// A member needs seconds to report a hang.
const POLL: Duration = Duration::from_secs(4);

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    sim_env::set_name_server_silent(true);
    reconnect(site).context("while the name server is silent")?;
    sim_env::set_name_server_silent(false);

    sim_env::set_hung_share(Some(SHARE));
    restart(site).context("while the share hangs")?;
    sim_env::set_hung_share(None);
    Ok("the members served without a name server, and restarted beside a hung share".to_owned())
}

fn reconnect(site: &Site) -> anyhow::Result<()> {
    let members = site.cluster.running();
    for (index, &one) in members.iter().enumerate() {
        for &other in &members[..index] {
            sim_env::reset_connections(site.machine(one), site.machine(other));
        }
    }
    members.iter().try_for_each(|node| serves(site, *node))?;
    doctor_says(site, "the lookup of")
}

fn restart(site: &mut Site) -> anyhow::Result<()> {
    for node in site.cluster.running() {
        site.end(node, Signal::TERM)?;
        site.revive(node)?;
        serves(site, node)?;
    }
    doctor_says(site, "--backup-to has not answered")?;
    await_replicas(&site.admin())
}

fn serves(site: &Site, node: usize) -> anyhow::Result<()> {
    let address = site.cluster.addresses(KEYSPACE)[node];
    eventually_within(SERVES_WITHIN, || net::redis(address)?.expect("set serves yes", "OK"))
        .with_context(|| format!("{} does not serve", site.cluster.name(node)))
}

fn doctor_says(site: &Site, words: &str) -> anyhow::Result<()> {
    eventually(|| {
        sleep(POLL);
        let said = site.admin().output("doctor")?;
        ensure!(said.contains(words), "doctor does not say {words:?}: {said}");
        Ok(())
    })
}

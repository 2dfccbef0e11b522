//! A Curator lock, writers and idle sessions while the leader, and then all members, are killed.

use std::time::Duration;

use cluster::tools::Althing;

use super::java::{FRUGAL_FLAGS, JavaClient};
use super::members;

const MEMBERS: [usize; 3] = [0, 1, 2];
const ROUNDS: u32 = 4;
/// Of the sessions that own ephemeral nodes.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = members::start(althing, MEMBERS.len())?;
    let timeout_ms = SESSION_TIMEOUT.as_millis().to_string();
    let mut clients =
        JavaClient::start("Crashes", &FRUGAL_FLAGS, &[&members::connection_string(&cluster), &timeout_ms])?;
    clients.ask("check")?;
    for round in 1..=ROUNDS {
        let leader = [members::leader(&cluster)?];
        cluster.kill(&leader)?;
        println!("the leader was killed: {}", clients.ask("check")?);
        members::restart(&mut cluster, &leader)?;

        // Time without a leader must not count against a session.
        let outage = if round == 1 { SESSION_TIMEOUT + Duration::from_secs(1) } else { Duration::ZERO };
        cluster.kill(&MEMBERS)?;
        std::thread::sleep(outage);
        members::restart(&mut cluster, &MEMBERS)?;
        println!("all members were killed, and restarted after {outage:?}: {}", clients.ask("check")?);
    }
    println!("an abandoned session expired, and no other: {}", clients.ask("abandon")?);
    Ok(())
}

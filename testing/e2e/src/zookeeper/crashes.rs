//! A Curator lock, writers and idle sessions while the leader, and then all members, are killed.

use std::time::Duration;

use cluster::Cluster;
use cluster::tools::Althing;

use super::java::{FRUGAL_FLAGS, JavaClient};
use super::members;
use crate::outages::{self, Outage, Phase, Suite};

/// Of the sessions that own ephemeral nodes.
const SESSION_TIMEOUT: Duration = Duration::from_secs(15);

/// How long all members are down in each round. Time without a leader must not count against a session.
const DOWN_FOR: [Duration; 4] =
    [SESSION_TIMEOUT.saturating_add(Duration::from_secs(1)), Duration::ZERO, Duration::ZERO, Duration::ZERO];

struct Crashes {
    clients: JavaClient,
    cluster: Cluster,
}

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = members::start(althing, 3)?;
    let timeout_ms = SESSION_TIMEOUT.as_millis().to_string();
    let mut clients =
        JavaClient::start("Crashes", &FRUGAL_FLAGS, &[&members::connection_string(&cluster), &timeout_ms])?;
    clients.ask("check")?;
    let mut crashes = Crashes { clients, cluster };
    let round = |length| [Outage::Leader("zookeeper"), Outage::All(length)];
    outages::run(&mut crashes, DOWN_FOR.into_iter().flat_map(round))?;
    println!("an abandoned session expired, and no other: {}", crashes.clients.ask("abandon")?);
    Ok(())
}

impl Suite for Crashes {
    fn cluster(&mut self) -> &mut Cluster {
        &mut self.cluster
    }

    fn check(&mut self, outage: Outage, phase: Phase) -> anyhow::Result<()> {
        let event = match (outage, phase) {
            (Outage::Leader(_), Phase::Down) => "the leader was killed".to_owned(),
            (Outage::All(length), Phase::Back) => {
                format!("all members were killed, and restarted after {length:?}")
            }
            _ => return Ok(()),
        };
        println!("{event}: {}", self.clients.ask("check")?);
        Ok(())
    }

    fn leader(&mut self, _keyspace: &str) -> anyhow::Result<usize> {
        members::leader(&self.cluster)
    }

    fn await_serving(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members::wait_until_serving(&self.cluster, members)
    }
}

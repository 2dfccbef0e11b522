//! A crowd of ZooKeeper clients gives up on its handshakes. That must cost no other client its connection, or its new session.

use std::thread::sleep;

use anyhow::Context;
use cluster::wait::eventually;
use workloads::zookeeper::Session;

use super::ARRIVAL;
use crate::site::Site;

const CROWD: usize = 20;

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let port = site.cluster.addresses("zookeeper")[0];
    let mut bystander = eventually(|| Session::open(port, 0))?;
    for _ in 0..CROWD {
        drop(Session::greet(port, 0)?);
        sleep(ARRIVAL);
        bystander.ping().context("a crowd has cost a bystander its connection")?;
    }
    Session::open(port, 0).context("an idle member refuses sessions after a crowd")?;
    Ok("a crowd that gave up kept nobody out".to_owned())
}

//! A crowd of ZooKeeper clients gives up on its handshakes, at an idle member and at an overloaded one. Then a session moves while
//! the disks are slow.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::eventually;
use workloads::inserts::Set;
use workloads::zookeeper::{Session, Znodes};

use super::{ARRIVAL, large_value, with_slow_disks};
use crate::site::Site;

const KEYSPACE: &str = "zookeeper";
const CROWD: usize = 20;
const SLOW_SYNC: Duration = Duration::from_millis(1500);

/// With slow disks, this many writes of this size form a queue.
const WRITERS: usize = 4;
const VALUE_BYTES: usize = 512 << 10;

/// No workload inserts this number.
const NODE: u64 = u64::MAX;

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let port = site.cluster.addresses(KEYSPACE)[0];
    let mut bystander = eventually(|| Session::open(port, 0))?;
    Znodes(KEYSPACE).insert(&mut bystander, NODE)?;
    give_up_on_handshakes(site, &mut bystander)?;
    let mut writers = (0..WRITERS).map(|_| Session::open(port, 0)).collect::<Result<Vec<_>, _>>()?;
    with_slow_disks(site, &site.cluster.running(), SLOW_SYNC / 2, || {
        for writer in &mut writers {
            writer.send_data(NODE, large_value(VALUE_BYTES).as_bytes())?;
            sleep(ARRIVAL);
        }
        give_up_on_handshakes(site, &mut bystander)
    })?;
    sleep(2 * SLOW_SYNC);
    Session::open(port, 0).context("an idle member refuses sessions after a crowd")?;
    move_session(site, bystander)?;
    Ok("a crowd that gave up kept nobody out, and a session moved without waiting for a sync".to_owned())
}

fn give_up_on_handshakes(site: &Site, bystander: &mut Session) -> anyhow::Result<()> {
    for _ in 0..CROWD {
        drop(Session::greet(site.cluster.addresses(KEYSPACE)[0], 0)?);
        sleep(ARRIVAL);
        bystander.ping().context("a crowd has cost a bystander its connection")?;
    }
    Ok(())
}

fn move_session(site: &Site, mut session: Session) -> anyhow::Result<()> {
    session.set_data(&[NODE], b"mine")?;
    with_slow_disks(site, &site.cluster.running(), SLOW_SYNC, || {
        let began = sim_env::now();
        session.move_to(site.cluster.addresses(KEYSPACE)[1])?;
        ensure!(session.data(NODE)? == b"mine", "a session that has moved does not see its own write");
        let took = sim_env::now() - began;
        ensure!(took < SLOW_SYNC, "a session waited {took:?} for its move");
        Ok(())
    })
}

//! A ZooKeeper session that keeps its state in a few nodes.

use std::net::SocketAddr;

use anyhow::ensure;
use workloads::inserts::Set;
use workloads::zookeeper::{Session, Znodes};

use super::{Operation, value};

const NODES: usize = 6;

pub fn nodes(server: SocketAddr) -> anyhow::Result<Operation> {
    let mut session = Session::open(server, 0)?;
    let numbers: [u64; NODES] = rand::random();
    numbers.iter().try_for_each(|number| Znodes("zookeeper").insert(&mut session, *number))?;
    Ok(Box::new(move || {
        let data = value().into_bytes();
        session.set_data(&numbers[..rand::random_range(1..=NODES)], &data)?;
        ensure!(session.data(numbers[0])? == data, "a session does not read its own write");
        Ok(())
    }))
}

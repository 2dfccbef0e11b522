//! As ZooKeeper's Java client: keeps its session, sets its watch again on each new connection, and reads only after an event.

use std::thread::sleep;
use std::time::Duration;

use workloads::zookeeper::DataWatch;

use super::connection::Client;
use super::{NAME, Protocol};

const PING_INTERVAL: Duration = Duration::from_millis(500);

pub const PROTOCOL: Protocol = Protocol {
    name: "ZooKeeper",
    port: "zookeeper",
    write: |member, text| DataWatch::new(NAME).write(member, text),
    read: |member| DataWatch::new(NAME).read(member),
    watch,
};

fn watch(client: &Client) {
    let mut watch = DataWatch::new(NAME);
    client.run(&mut |connection| {
        watch.connect(connection.stream)?;
        while client.knows(connection.member) {
            client.set_copy(watch.ping()?);
            sleep(PING_INTERVAL);
        }
        Ok(())
    });
}

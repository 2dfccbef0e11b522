//! A leader move hides no keys from a Redis Cluster client: what a primary has listed to a connection, it goes on listing.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{bail, ensure};
use cluster::redis::{Connection, Reply};
use cluster::wait::eventually;

use super::RedisKeys;
use crate::inserts::Set;
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_secs(1);
const KEYS: usize = 8;

/// A member that lists a key so often in a row is its primary, and does not just answer during an election.
const LISTINGS_MIN: usize = 4;

/// A client at each member that lists keys which never change, in the sharded keyspace with this name.
pub struct Listings(pub &'static str);

/// One answer.
pub struct Listing {
    connection: usize,
    /// The first slot of each range. Resharding changes them, and takes keys elsewhere.
    slots: Vec<String>,
    keys: BTreeSet<String>,
}

#[derive(Default)]
struct Client {
    open: Option<Connection>,
    connections: usize,
    listings: Vec<Listing>,
}

impl Workload for Listings {
    /// By member.
    type History = Vec<Vec<Listing>>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Self::History> {
        eventually(|| {
            let mut connection = RedisKeys(self.0).connect(cluster.addresses(self.0)[0])?;
            (0..KEYS).try_for_each(|number| connection.call(&format!("set listed{number} 1")).map(drop))
        })?;
        let clients =
            cluster.pinned_clients(self.0, PAUSE, |member, client: &mut Client| client.list(member));
        Ok(clients.into_iter().map(|client| client.listings).collect())
    }

    fn check(history: &Self::History) -> anyhow::Result<String> {
        for (listings, member) in history.iter().zip(1..) {
            // As in Redis, a reshard moves keys before the map shows it, and faults can delay the map for long.
            let settled = listings.chunk_by(|a, b| a.slots == b.slots).next_back().unwrap_or_default();
            let runs = settled.chunk_by(|a, b| a.connection == b.connection);
            for window in runs.flat_map(|run| run.windows(LISTINGS_MIN + 1)) {
                let (before, last) = (&window[..LISTINGS_MIN], &window[LISTINGS_MIN]);
                let mut hidden = &before[0].keys - &last.keys;
                hidden.retain(|key| before.iter().all(|listing| listing.keys.contains(key)));
                ensure!(hidden.is_empty(), "n{member} stopped listing {hidden:?} to an open connection");
            }
        }
        Ok(format!("{} listings hid no key", history.iter().flatten().count()))
    }
}

impl Client {
    fn list(&mut self, member: SocketAddr) -> anyhow::Result<()> {
        self.connections += usize::from(self.open.is_none());
        let mut connection = self.open.take().map_or_else(|| net::redis(member), Ok)?;
        connection.send_lines(&["keys listed*", "cluster slots"])?;
        let replies = [connection.read()?, connection.read()?];
        self.open = Some(connection);
        let [Reply::List(keys), Reply::List(ranges)] = &replies else { bail!("{replies:?}") };
        self.listings.push(Listing {
            connection: self.connections,
            slots: ranges.iter().map(|range| range.flat().split(' ').take(1).collect()).collect(),
            keys: keys.iter().map(Reply::flat).collect(),
        });
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_new_connection_may_miss_a_former_primarys_keys() {
        let check = |times, connection| {
            let listed = (0..times).map(|_| (1, BTreeSet::from(["a".to_owned()])));
            let all = listed.chain([(connection, BTreeSet::new())]);
            Listings::check(&vec![
                all.map(|(connection, keys)| Listing { connection, slots: Vec::new(), keys }).collect(),
            ])
        };
        assert!(check(LISTINGS_MIN, 1).is_err());
        assert!(check(LISTINGS_MIN, 2).is_ok() && check(1, 1).is_ok());
    }
}

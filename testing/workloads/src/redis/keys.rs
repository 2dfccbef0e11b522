//! Plain keys, which a sharded and an eventual keyspace take too.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

use anyhow::{Context, bail};
use cluster::redis::{Connection, Reply};

use crate::inserts::{Set, those_below};
use crate::net;

/// A key for each number, in the keyspace with this name. An eventual one needs strict quorums that overlap.
pub struct RedisKeys(pub &'static str);

/// A leader can move between two hops, so cluster clients follow several redirections.
const REDIRECTS_MAX: usize = 5;

/// A client of one member that follows `MOVED`.
pub struct Redirected {
    first: Connection,
    others: BTreeMap<SocketAddr, Connection>,
}

impl Set for RedisKeys {
    type Connection = Redirected;

    fn port(&self) -> &str {
        self.0
    }

    fn connect(&self, address: SocketAddr) -> anyhow::Result<Redirected> {
        Ok(Redirected { first: net::redis(address)?, others: BTreeMap::new() })
    }

    fn insert(&self, connection: &mut Redirected, number: u64) -> anyhow::Result<()> {
        connection.call(&format!("set key{number} {number}")).map(drop)
    }

    fn read(&self, connection: &mut Redirected, sent: u64) -> anyhow::Result<BTreeSet<u64>> {
        those_below(sent, |number| Ok(connection.call(&format!("get key{number}"))? == number.to_string()))
    }
}

impl Redirected {
    /// Runs a command that must succeed.
    pub fn call(&mut self, line: &str) -> anyhow::Result<String> {
        let mut connection = &mut self.first;
        for _ in 0..=REDIRECTS_MAX {
            connection.send_lines(&[line])?;
            let address: SocketAddr = match connection.read()? {
                Reply::Error(error) if error.starts_with("MOVED") => {
                    error.rsplit(' ').next().context("no address")?.parse()?
                }
                Reply::Error(error) => bail!(error),
                reply => return Ok(reply.flat()),
            };
            connection = match self.others.entry(address) {
                Entry::Occupied(known) => known.into_mut(),
                Entry::Vacant(new) => new.insert(net::redis(address)?),
            };
        }
        bail!("`{line}` was redirected more than {REDIRECTS_MAX} times")
    }
}

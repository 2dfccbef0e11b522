//! Which number a port has at each member, and whether that number is free.
//!
//! Members that share a machine cannot share a number. As in `althing dev`, each further one takes the next: it adds its *offset*.

use std::collections::BTreeMap;

use types::{ColdSort, NodeId};

use super::{Port, SENTINEL_SUFFIX};
use crate::catalog::{Catalog, ListenerAddress};

/// The row in which a member keeps its offset, as `HOST OFFSET`. No keyspace's name begins with a dot.
const OFFSET_ROW: &str = ".offset";

/// Where a member runs, as far as its URLs say.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Site {
    /// The member.
    pub member: NodeId,
    name: String,
    /// Of its first client URL.
    host: String,
    client_port: u16,
    /// The ports that it uses besides those in the catalog, each with its purpose.
    taken: Vec<(String, u16)>,
}

impl Site {
    /// `None` for a member without a client URL for TCP, such as one that has never started.
    pub fn new(member: NodeId, name: &str, client_urls: &[String], peer_urls: &[String]) -> Option<Site> {
        let (host, client_port) = client_urls.iter().find_map(|url| split_url(url))?;
        let mut taken = Vec::new();
        for (purpose, urls) in [("clients", client_urls), ("peers", peer_urls)] {
            taken.extend(urls.iter().filter_map(|url| Some((purpose.to_owned(), split_url(url)?.1))));
        }
        Some(Site { member, name: name.to_owned(), host: host.to_owned(), client_port, taken })
    }

    /// Adds ports that only the member itself knows of, each with its purpose.
    pub fn add_taken(&mut self, ports: &[(String, u16)]) {
        self.taken.extend_from_slice(ports);
    }

    /// The row by which the member keeps `offset` for as long as its host stays.
    pub fn offset_row(&self, offset: u16) -> ListenerAddress {
        let address = format!("{} {offset}", self.host);
        ListenerAddress { member: self.member, listener: OFFSET_ROW.to_owned(), address, is_tls: false }
    }

    /// Two members with the same host and the same port are on different machines: both advertise a load balancer, or their loopback.
    fn shares_machine(&self, other: &Site) -> bool {
        self.member == other.member || (self.host == other.host && self.client_port != other.client_port)
    }
}

impl Catalog {
    /// What each member adds to the number of a port. A member keeps the offset that it has published, and the others take the lowest
    /// free ones on their machine, in the order of their names.
    pub fn port_offsets(&self, sites: &[Site]) -> BTreeMap<NodeId, u16> {
        let published = |site: &Site| {
            let (host, offset) = self.row(site.member, OFFSET_ROW)?.address.split_once(' ')?;
            offset.parse::<u16>().ok().filter(|_| host == site.host)
        };
        let mut ordered = Vec::from_iter(sites);
        // By length first, so that n10 follows n9.
        ordered.cold_sort_by_key(|site| {
            (published(site).is_none(), site.name.len(), site.name.clone(), site.member)
        });
        let mut offsets = BTreeMap::new();
        for site in ordered {
            let neighbours = sites.iter().filter(|other| site.shares_machine(other));
            let used = Vec::from_iter(neighbours.filter_map(|other| offsets.get(&other.member).copied()));
            let free = published(site).into_iter().chain(0..u16::MAX).find(|offset| !used.contains(offset));
            offsets.insert(site.member, free.unwrap_or(u16::MAX));
        }
        offsets
    }

    /// Checks the ports that this catalog gives the keyspace `name`, and that the `earlier` one did not.
    ///
    /// # Errors
    /// A number is in use on some member's machine, or a Sentinel would have no port to name.
    pub fn check_ports(&self, earlier: &Catalog, name: &str, sites: &[Site]) -> Result<(), String> {
        let ports_in =
            |catalog: &Catalog| Vec::from_iter(catalog.keyspace(name).into_iter().flat_map(|it| it.ports()));
        let (ports, before) = (ports_in(self), ports_in(earlier));
        let is_new =
            |port: &&Port| !before.iter().any(|old| (&old.name, old.number) == (&port.name, port.number));
        let offsets = self.port_offsets(sites);
        for port in ports.iter().filter(is_new) {
            let has_data_port = ports.iter().any(|other| other.name == name)
                || sites.iter().any(|site| self.listened(site.member, name).is_some());
            if port.name.ends_with(SENTINEL_SUFFIX) && !has_data_port {
                return Err(format!(
                    "a Sentinel names the port of keyspace {name:?}, which has none: add --port"
                ));
            }
            sites.iter().try_for_each(|site| self.check_at(site, port, sites, &offsets))?;
        }
        Ok(())
    }

    fn check_at(
        &self,
        site: &Site,
        port: &Port,
        sites: &[Site],
        offsets: &BTreeMap<NodeId, u16>,
    ) -> Result<(), String> {
        let (member, offset) = (&site.name, offsets[&site.member]);
        let hint = match offset {
            0 => String::new(),
            _ => format!("; members that share a machine take the numbers from {} on", port.number),
        };
        let Some(number) = port.number.checked_add(offset) else {
            return Err(format!("{member} would need a port above 65535{hint}"));
        };
        // The same number is accepted, so that a port can move from --listen into the catalog without a gap.
        if let Some(row) = self.listened(site.member, &port.name) {
            return match split_address(&row.address).is_some_and(|(_, listened)| listened == number) {
                true => Ok(()),
                false => Err(format!(
                    "{member} serves {} at {} by its --listen, which takes precedence: give that number, or remove it there first",
                    port.name, row.address
                )),
            };
        }
        for other in sites.iter().filter(|other| site.shares_machine(other)) {
            let mut uses = self.uses(other, offsets[&other.member]);
            uses.retain(|(purpose, used)| {
                *used == number && (other.member != site.member || *purpose != port.name)
            });
            if let Some((purpose, _)) = uses.first() {
                let user = if other.member == site.member { "it" } else { &other.name };
                return Err(format!(
                    "{member} cannot have port {number}: {user} uses that for {purpose}{hint}"
                ));
            }
        }
        Ok(())
    }

    /// Every port that a member is known to use at its host, with its purpose.
    fn uses(&self, site: &Site, offset: u16) -> Vec<(String, u16)> {
        let mut uses = Vec::new();
        for port in self.ports().filter(|port| self.listened(site.member, &port.name).is_none()) {
            uses.extend(port.number.checked_add(offset).map(|number| (port.name, number)));
        }
        for row in self.addresses.iter().filter(|row| row.member == site.member) {
            // The cause in a state's row may end in an address too, but it does not begin with the host.
            if let Some((host, number)) = split_address(&row.address)
                && host == site.host
                && self.listened(site.member, &row.listener).is_some()
            {
                uses.push((row.listener.clone(), number));
            }
        }
        uses.extend_from_slice(&site.taken);
        uses
    }
}

fn split_url(url: &str) -> Option<(&str, u16)> {
    let (scheme, address) = url.split_once("://")?;
    split_address(address.trim_end_matches('/')).filter(|_| scheme.starts_with("http"))
}

fn split_address(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((if host == "localhost" { "127.0.0.1" } else { host }, port.parse().ok()?))
}

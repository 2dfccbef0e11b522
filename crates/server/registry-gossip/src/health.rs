//! Reports a gossip group that does not work. While it does not, dead agents stay healthy in the registry.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use gossip::{Gossip, Member, State};
use keyspaces::Keyspaces;
use service_kit::Host;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use types::sync::lock;

use super::{LISTENER, member_name, source_ip};

/// How long a member that has started may take to show up: one full exchange, and some time to spare.
const UNSEEN_GRACE: Duration = Duration::from_secs(40);

/// Compares this member's view of the group with the cluster's members.
pub struct GossipHealth {
    gossip: Gossip,
    host: Host,
    keyspaces: Keyspaces,
    unseen_since: Mutex<BTreeMap<String, Instant>>,
}

impl GossipHealth {
    /// Watches `gossip`.
    pub fn new(gossip: Gossip, host: Host, keyspaces: Keyspaces) -> GossipHealth {
        GossipHealth { gossip, host, keyspaces, unseen_since: Mutex::default() }
    }

    /// The other members that have a gossip port and are connected to this one, but that gossip does not hold alive.
    fn unseen(&self) -> Vec<String> {
        let catalog = self.keyspaces.catalog();
        let mut members = self.host.members();
        members.retain(|member| {
            member.id.0 != self.host.member_id()
                && catalog.addresses().iter().any(|it| it.listener == LISTENER && it.member == member.id)
                && self.host.rpc().is_connected(member.id)
                && !self.gossip.other(&member_name(member.id.0)).is_some_and(|it| it.state.is_live())
        });
        members.into_iter().map(|member| member.name).collect()
    }

    /// An address on loopback that somebody announces, although the group spans several machines.
    fn loopback(&self) -> Option<Condition> {
        let mut all = self.gossip.others();
        all.retain(|it| it.state != State::Left);
        all.push(self.gossip.me());
        let address = all.iter().find(|it| it.address.ip().is_loopback())?.address;
        let is_remote = |it: &Member| {
            !it.address.ip().is_loopback() && source_ip(it.address).is_ok_and(|own| own != it.address.ip())
        };
        all.iter().any(is_remote).then(|| {
            Condition::warning(
                "gossip_on_loopback",
                format!("a member or agent gossips the address {address}, which other machines cannot reach"),
                "find it in /althing/v1/gossip/members, and give it its machine's address with --listen gossip=IP:PORT",
            )
        })
    }
}

impl Collector for GossipHealth {
    fn write_metrics(&self, _text: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        let mut unseen = self.unseen();
        let mut since = lock(&self.unseen_since);
        since.retain(|name, _| unseen.contains(name));
        unseen
            .retain(|name| since.entry(name.clone()).or_insert_with(Instant::now).elapsed() >= UNSEEN_GRACE);
        if !unseen.is_empty() {
            report.add(Condition::warning(
                "gossip_member_unseen",
                format!("gossip cannot see {}, so dead agents may stay healthy", unseen.join(", ")),
                "open the gossip port for UDP and TCP; check --advertise gossip=IP:PORT, and that the members have the same gossip key",
            ));
        }
        report.conditions.extend(self.loopback());
    }
}

//! One peer call or one admin route that a member refuses for a while, although it is healthy otherwise.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;
use std::sync::Mutex;
use std::time::Duration;

use sim_env::Machine;
use sim_hooks::Request;
use types::sync::lock;

use crate::site::Site;

/// The fault chooses among so many names, in the order of their first use. So a rare request is about as likely as a frequent one.
const NAMES: u64 = 5;

static FAULTS: Mutex<Vec<Fault>> = Mutex::new(Vec::new());

struct Fault {
    member: Ipv4Addr,
    kind: Request,
    until: Duration,
    spared: BTreeSet<String>,
    spared_max: usize,
    failing: Option<String>,
}

pub fn begin(site: &mut Site, node: usize, kind: Request, lasts: Duration) {
    let fault = Fault {
        member: site.cluster.nodes[node].ip,
        kind,
        until: sim_env::now() + lasts,
        spared: BTreeSet::new(),
        spared_max: site.rng.below(NAMES) as usize,
        failing: None,
    };
    lock(&FAULTS).push(fault);
}

/// Runs on a thread of the member that has got the request.
pub fn fails(kind: Request, name: &str) -> bool {
    let now = sim_env::now();
    let member = Machine::current().map(Machine::ip);
    let mut faults = lock(&FAULTS);
    faults.retain(|fault| now < fault.until);
    faults.iter_mut().filter(|fault| fault.kind == kind && Some(fault.member) == member).any(|fault| {
        if fault.spared.len() < fault.spared_max {
            fault.spared.insert(name.to_owned());
        }
        !fault.spared.contains(name) && fault.failing.get_or_insert_with(|| name.to_owned()) == name
    })
}

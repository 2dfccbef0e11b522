//! Transfers between PostgreSQL and MariaDB through three members, beside two-phase commit that the client drives by hand.

use super::{Kind, Run, valkey};
use crate::transactions::{BY_HAND, Bench, ENLISTED, PROXIED, Setup};

const SETUP: Setup = Setup { clients: 16, election_timeout: 1000, follow_leader: true, mysql: false };

/// A turn makes so many transfers for each of its seconds.
const TRANSFERS_PER_SECOND: u64 = 1_000;

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    let count = TRANSFERS_PER_SECOND * u64::from(run.extent.seconds);
    let benches = run.start(|build| {
        let bench = Bench::start(build, &SETUP)?;
        valkey::pause_balancing(&bench.members.cluster)?;
        bench.warm_up(count).map(|()| bench)
    })?;
    for (workload, how) in [("2PC, on the client's connections", ENLISTED), ("2PC, in one request", PROXIED)]
    {
        let label = (Kind::Throughput, "2PC by hand", workload);
        let ours = benches.iter().map(|bench| (bench, how));
        run.compare(label, (&benches[0], BY_HAND), ours, |(bench, how)| bench.transfer(how, count));
    }
    benches.iter().try_for_each(Bench::check_sums)
}

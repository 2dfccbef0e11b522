//! Claims: a replica takes no more than it can hold, and says so at once.

use std::time::Duration;

use super::{Lab, batch, command_of};
use crate::{Consensus, Refusal, Request};

/// Nothing gets done, and clients go on asking.
pub fn a_leader_takes_no_more_than_its_credit<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led_with(0, |config| config.unapplied_bytes_max = 1_000);
    let leader = world.await_leader();
    let credit = world.machine(leader).core.credit();
    assert!(credit <= 1_000, "{credit}");
    world.isolate(leader);
    let text = "x".repeat(300);
    let tokens: Vec<_> = (0..8).map(|_| world.propose(leader, &text)).collect();
    let refused = tokens.iter().filter(|token| world.refusal(leader, **token) == Some(Refusal::Busy));
    assert!((4..8).contains(&refused.count()), "it holds a thousand bytes");
    assert!(world.machine(leader).core.credit() < 300);
    world.heal();
    world.commit("after");
    world.await_agreement();
    let leader = world.await_leader();
    assert_eq!(world.machine(leader).core.credit(), credit, "everything is applied");
}

/// More than fits into one entry, from one client.
pub fn a_big_batch_is_applied_in_order<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led_with(0, |config| config.entry_bytes_max = 200);
    let leader = world.await_leader();
    let token = world.next_token();
    let commands = (1_000..1_050).map(|number| command_of(leader, number, &format!("{number}"))).collect();
    world.request(leader, Request::Propose { token, commands });
    world.until("all of it is applied", |world| world.has(leader, "1049"));
    world.await_agreement();
    let order: Vec<String> = (1_000..1_050).map(|number| number.to_string()).collect();
    assert!(world.up().all(|id| world.applied(id)[1..] == order));
}

/// The time on entries is the only one that a state machine knows: it never goes back, whoever leads.
pub fn time_on_entries_never_goes_back<P: Consensus>(lab: &Lab<P>) {
    let mut world = lab.led();
    for round in 0..6 {
        let leader = world.await_leader();
        // Every other leader's clock has lost some minutes.
        world.machine(leader).wall_lag_ms = (round % 2) * 300_000;
        world.commit(&format!("{round}"));
        world.crash(leader);
        world.commit(&format!("after {round}"));
        world.restart(leader);
        world.run_for(Duration::from_secs(1));
    }
    world.await_agreement();
    let entries = world.machine(1).state.iter();
    let times: Vec<_> = entries.map(|it| batch(&it.entry)).filter(|it| !it.commands.is_empty()).collect();
    assert!(times.windows(2).all(|pair| pair[0].wall <= pair[1].wall));
}

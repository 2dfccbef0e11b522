//! What no honest replica says or writes: it costs nobody a promise, whatever else it costs.

use consensus::conformance::{Envelope, n};
use consensus::{Protocol, Role};
use leader_log::Common;
use types::{Epoch, Slot};

use super::stage::{go_on, histories, start};

/// R3, R9: whoever wrote this may have promised anything.
#[test]
fn the_history_of_an_epoch_that_was_never_accepted_is_as_good_as_lost() {
    let mut cluster = histories(&[(1, 1, &[1]), (1, 1, &[1]), (1, 2, &[1])], &|_| {});
    start(&mut cluster, &[3]);
    assert_eq!((cluster.role(3), cluster.status(3).last), (Role::Recovering, Slot(1)));
    start(&mut cluster, &[1, 2]);
    go_on(cluster).assert_safe();
}

/// Z1: node 1 has taken over, in epoch 2, three entries of epoch 1. Now somebody says that epoch 2 began after the first.
#[test]
fn a_history_that_was_taken_over_does_not_shrink() {
    let mut cluster = histories(&[(2, 2, &[1, 1, 1]), (1, 1, &[1]), (1, 1, &[1])], &|_| {});
    start(&mut cluster, &[1]);
    let (epoch, prev_epoch, incarnation, entries) = (Epoch::of(2), Epoch::of(1), 2, Vec::new());
    let (prev, start, commit) = (Slot(1), Slot(1), Slot(1));
    let append = Common::Append { epoch, incarnation, prev, prev_epoch, start, commit, entries };
    cluster.deliver(Envelope { from: n(2), to: n(1), message: append.into() });
    assert_eq!((cluster.status(1).leader, cluster.status(1).last), (Some(n(2)), Slot(3)));
    assert_eq!(cluster.node(1).core.check_all_invariants(), Ok(()));
}

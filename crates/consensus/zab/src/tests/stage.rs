//! What the stories of this protocol need besides the cluster of the conformance suite.

use consensus::conformance::{self, Envelope, TIMEOUT, n};
use consensus::{Config, Entry, EntryKind, Input, Membership};
use leader_log::{Common, HardState, Record};
use types::{Batch, Epoch, Slot, SlotState, WallTime, Wire};

use crate::{Message, Meta, Zab};

pub type Cluster = conformance::Cluster<Zab>;

/// Tells a story to healthy replicas, and to ones with the bug if bugs can be planted.
macro_rules! story {
    ($(#[$doc:meta])* $name:ident, $bug:path, $tell:expr) => {
        $(#[$doc])*
        #[test]
        fn $name() {
            let tell: fn(&dyn Fn(&mut consensus::Config)) -> super::stage::Cluster = $tell;
            tell(&|_| {}).assert_safe();
            #[cfg(feature = "planted")]
            {
                let bug = $bug;
                let cluster = tell(&|config| config.planted = Some(bug.id()));
                assert!(cluster.checker.violation.is_some(), "{bug:?} went unnoticed");
            }
        }
    };
}

/// A history: the accepted epoch, the current one, and the epoch of each entry, of which the first says who takes part.
pub type Given = (u64, u64, &'static [u64]);

/// A group whose replicas have the given histories. Nobody runs yet.
pub fn histories(given: &[Given], plant: &dyn Fn(&mut Config)) -> Cluster {
    let mut cluster = Cluster::with(given.len() as u64, plant);
    for (id, (accepted, current, epochs)) in (1..).zip(given) {
        cluster.crash(id);
        let hard_state = HardState { incarnation: id, founded: true, ..HardState::default() };
        let disk = &mut cluster.node(id).disk;
        disk.meta = SlotState::Ok(Meta { accepted: *accepted, current: *current, hard_state });
        let mut records: Vec<Record> =
            epochs.iter().zip(0..).map(|(epoch, at)| proposal(*epoch, at)).collect();
        if let Some(first) = records.first_mut() {
            let members = Membership::of_disks((1..=given.len() as u64).map(|node| (n(node), node)));
            first.entry = Entry { kind: EntryKind::Membership, payload: members.to_bytes() };
        }
        disk.log = (1..).map(Slot).zip(records.into_iter().map(SlotState::Ok)).collect();
    }
    cluster.in_flight.clear();
    cluster
}

/// What the leader of `epoch` proposed at this place.
fn proposal(epoch: u64, at: u64) -> Record {
    let commands = vec![conformance::command(1_000_000 + 100 * epoch + at, &format!("{at} of {epoch}"))];
    let payload = Batch { wall: WallTime(0), commands }.to_bytes();
    let entry = Entry { kind: EntryKind::Commands, payload };
    Record { epoch: Epoch::of(epoch), entry }
}

/// Starts these nodes.
pub fn start(cluster: &mut Cluster, ids: &[u64]) {
    ids.iter().for_each(|id| cluster.restart(*id));
}

/// Delivers messages until the next one matches.
pub fn deliver_until(cluster: &mut Cluster, matches: impl Fn(&Envelope<Zab>) -> bool) {
    while cluster.in_flight.front().is_some_and(|next| !matches(next))
        && let Some(next) = cluster.in_flight.pop_front()
    {
        cluster.deliver(next);
    }
}

/// Lets things happen until such a message is on its way.
pub fn await_message(cluster: &mut Cluster, matches: impl Fn(&Envelope<Zab>) -> bool) {
    while !cluster.in_flight.iter().any(&matches) {
        cluster.advance();
    }
}

/// These crash, and nothing that is on its way arrives.
pub fn lose(cluster: &mut Cluster, ids: &[u64]) {
    ids.iter().for_each(|id| cluster.crash(*id));
    cluster.in_flight.clear();
}

/// Whoever is left goes on.
pub fn go_on(mut cluster: Cluster) -> Cluster {
    if !cluster.try_commit("after", TIMEOUT) {
        let broken = format!("nobody goes on\n{}", cluster.describe());
        cluster.checker.report(broken);
    }
    cluster
}

/// Takes the messages that match out of the bag.
pub fn take(cluster: &mut Cluster, matches: impl Fn(&Envelope<Zab>) -> bool) -> Vec<Envelope<Zab>> {
    let (taken, left) = std::mem::take(&mut cluster.in_flight).into_iter().partition(|it| matches(it));
    cluster.in_flight = left;
    taken.into()
}

/// Whether this message brings a follower the leader's history.
pub fn is_history(envelope: &Envelope<Zab>) -> bool {
    matches!(envelope.message, Message::Common(Common::Append { .. }))
}

/// `from`, whom `id` takes for the leader, tells it to take over.
pub fn tell_to_lead(cluster: &mut Cluster, from: u64, id: u64) {
    let epoch = cluster.node(id).core.epoch;
    let message = Message::Common(Common::TimeoutNow { epoch });
    cluster.step(id, Input::Recv { from: n(from), message });
}

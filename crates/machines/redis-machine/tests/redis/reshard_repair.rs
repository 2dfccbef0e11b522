//! A quorum repair takes the logs of a transfer's two shards back, each to a point of its own.

use redis_machine::reshard::{Layout, MoveLimits, Mover, Side, SlotRange, SlotSet, Step};
use redis_machine::{Batch, Request, ShardPosition};
use state_machine::Version;

use crate::replica::{Replica, client, lines, text};
use crate::reshard::take_step;

const KEYS: usize = 12;
const POSITION: Option<ShardPosition> = Some(ShardPosition { index: 0, count: 2, epoch: 1 });
/// So small that there are several attempts, and that a key spans several chunks.
const LIMITS: MoveLimits = MoveLimits { slots: 8192, bytes: 12 };

/// How many steps the source and the target have logged.
type Lengths = [usize; 2];

/// The steps of a whole transfer.
#[derive(Default)]
struct History {
    logs: [Vec<Step>; 2],
    /// The points at which every replica had all steps.
    confirmed: Vec<Lengths>,
}

#[test]
fn no_key_is_lost_wherever_the_two_logs_end() {
    let history = History::of(mover().surrendering());
    let (mut finished, mut stuck) = (0, 0);
    for lengths in history.survivors() {
        let mut shards = history.replay(lengths);
        // Clients are back before a mover is.
        let values =
            Vec::from_iter((0..KEYS).map(|key| match run(&mut shards, &format!("set key{key} new")) {
                Some(_) => "$3 new",
                None => "$3 old",
            }));
        let source = take_step(&mut shards[0], Step::Inspect);
        let mut unfrozen = source.owned;
        source.outgoing.iter().for_each(|attempt| unfrozen.remove(attempt.slots));
        let has_two_owners =
            !unfrozen.intersection(&take_step(&mut shards[1], Step::Inspect).owned).is_empty();

        let is_done = drive(mover().surrendering(), &mut shards, &mut History::default());
        assert_eq!(is_done, !has_two_owners, "{lengths:?}");
        for (key, value) in values.into_iter().enumerate() {
            assert_eq!(
                run(&mut shards, &format!("get key{key}")).as_deref(),
                Some(value),
                "key{key}, {lengths:?}"
            );
        }
        if is_done {
            assert_eq!(take_step(&mut shards[0], Step::Inspect).outgoing, None, "{lengths:?}");
        }
        *(if is_done { &mut finished } else { &mut stuck }) += 1;
    }
    assert!(finished > stuck && stuck > 0, "{finished} finished, and {stuck} stopped");
}

#[test]
fn a_source_that_releases_at_once_loses_keys() {
    let history = History::of(mover());
    let mut shards = history.replay([history.logs[0].len(), 0]);
    assert!(!drive(mover(), &mut shards, &mut History::default()));
    assert!((0..KEYS).any(|key| run(&mut shards, &format!("get key{key}")).is_none()));
}

#[test]
fn surrendered_keys_are_hidden_and_need_their_version() {
    let slots = SlotRange::ALL;
    for (version, left) in [(Version(6), ":1"), (Version(7), ":0")] {
        let mut shard = [Replica::at(version)];
        shard[0].run("set key old");
        take_step(&mut shard[0], Step::Assign { epoch: 1, slots: slots.into() });
        let attempt =
            take_step(&mut shard[0], Step::Freeze { epoch: 1, slots }).outgoing.expect("it is frozen");
        take_step(&mut shard[0], Step::Surrender(attempt));
        assert_eq!(run(&mut shard, "dbsize").as_deref(), Some(left));
    }
}

impl History {
    fn of(mover: Mover) -> History {
        let mut history = History::default();
        assert!(drive(mover, &mut History::default().replay([0, 0]), &mut history));
        history
    }

    /// Where the logs of a survivor can end: neither is past a confirmation that the other lacks.
    fn survivors(&self) -> impl Iterator<Item = Lengths> {
        let all = (0..=self.logs[0].len())
            .flat_map(|source| (0..=self.logs[1].len()).map(move |target| [source, target]));
        all.filter(|[source, target]| {
            self.confirmed.iter().all(|[s, t]| (source <= s && target <= t) || (source >= s && target >= t))
        })
    }

    /// Both shards, restarted from a checkpoint.
    fn replay(&self, lengths: Lengths) -> [Replica; 2] {
        let mut shards = [Replica::new(), Replica::new()];
        (0..KEYS).for_each(|key| drop(shards[0].run(&format!("set key{key} old"))));
        for (side, slots) in [SlotRange::ALL.into(), SlotSet::default()].into_iter().enumerate() {
            take_step(&mut shards[side], Step::Assign { epoch: 1, slots });
            for step in &self.logs[side][..lengths[side]] {
                take_step(&mut shards[side], step.clone());
            }
        }
        shards.map(|shard| shard.restored())
    }
}

fn mover() -> Mover {
    let mut layout = Layout::initial(1);
    layout.begin(2);
    Mover::new(1, layout.pending()[0], LIMITS)
}

/// Returns whether the transfer gets done without a refusal.
fn drive(mut mover: Mover, shards: &mut [Replica; 2], history: &mut History) -> bool {
    loop {
        if mover.is_discarding() {
            history.confirmed.push([history.logs[0].len(), history.logs[1].len()]);
        }
        let keys = shards[0].reader().lock().source_keys();
        let Some((side, step)) = mover.next_step(keys) else { return true };
        let side = usize::from(side == Side::Target);
        history.logs[side].push(step.clone());
        if !mover.on_report(take_step(&mut shards[side], step)) {
            return false;
        }
    }
}

/// Asks the shards in order, as a front-end does that still has the old map. `None` if the key is frozen, or has no owner.
fn run(shards: &mut [Replica], command: &str) -> Option<String> {
    let request = Request::Batch(Batch { shard: POSITION, ..lines(client(1, 1), command) });
    let mut outcomes = shards.iter_mut().map(|shard| shard.apply(&request));
    let outcome = outcomes.find(|outcome| outcome.refusal != Some(redis_machine::Refusal::NotOwned))?;
    outcome.refusal.is_none().then(|| text(&outcome.replies))
}

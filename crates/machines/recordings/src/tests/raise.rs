//! Raising a group's version, with every machine.

use bytes::Bytes;
use state_machine::{Applier, Content, Version, is_unknown_entry};
use types::{Batch, Command, Epoch, Rng, SessionId, Wire};

use super::recordings;
use crate::players::{Kv, Player, Redis, Znodes, apply, digest};

/// How much of a recorded log a run uses.
const ENTRIES: usize = 40;

/// The first entries of every log cannot be decoded, so they precede the raise.
const UNDECODABLE: usize = 4;

const GARBAGE: Bytes = Bytes::from_static(&[0xfe, 1]);

#[test]
fn replicas_agree_whatever_crashes_and_installs_surround_a_raise() {
    assert_replicas_agree::<Kv>();
    assert_replicas_agree::<Redis>();
    assert_replicas_agree::<Znodes>();
}

#[test]
fn a_version_only_rises() {
    let mut applier = Kv::empty();
    apply(&mut applier, &entry(1, Version::SUPPORTED.to_command())).unwrap();
    apply(&mut applier, &entry(2, Version::BASE.to_command())).unwrap();
    assert_eq!(applier.version(), Version::SUPPORTED);
}

#[test]
fn a_replica_stops_at_a_version_that_it_does_not_support() {
    let next = Version(Version::SUPPORTED.0 + 1);
    let error = apply(&mut Kv::empty(), &entry(1, next.to_command())).map(drop).unwrap_err();
    assert!(is_unknown_entry(&error));
    assert!(error.reason.starts_with(&format!("the entry in slot 1 activates version {next}")), "{error}");
}

#[test]
fn what_cannot_be_decoded_is_skipped_before_version_2_and_stops_a_replica_afterwards() {
    for payload in [entry(2, GARBAGE), GARBAGE] {
        assert!(apply(&mut Redis::empty(), &payload).is_ok());

        let mut applier = Redis::empty();
        apply(&mut applier, &entry(1, Version(2).to_command())).unwrap();
        assert_eq!(apply(&mut applier, &entry(3, Bytes::new())).unwrap().replies.len(), 1);
        assert!(is_unknown_entry(&apply(&mut applier, &payload).map(drop).unwrap_err()));
    }
}

#[test]
fn no_entry_of_a_byzantine_member_stops_a_replica_or_raises_its_version() {
    let mut applier = Kv::empty();
    applier.fix_version();
    for (number, body) in (1..).zip([Version::SUPPORTED.to_command(), Version(99).to_command(), GARBAGE]) {
        apply(&mut applier, &entry(number, body)).unwrap();
    }
    apply(&mut applier, &GARBAGE).unwrap();
    assert_eq!(applier.version(), Version::BASE);
}

/// A released log gets a raise at a random slot. One replica applies it steadily. Another applies it in batches, falls back to its last
/// checkpoint, and installs the first one's.
fn assert_replicas_agree<P: Player>() {
    let recordings = recordings::<P>();
    let is_chosen = |name: &str| ["random", "eviction"].iter().any(|chosen| name.ends_with(chosen));
    for (recording, seed) in recordings.iter().filter(|it| is_chosen(&it.name)).cycle().zip(0..12) {
        let mut rng = Rng::new(seed);
        let mut log = recording.scenario().entries;
        log.truncate(ENTRIES);
        let raise = UNDECODABLE + rng.below((log.len() - UNDECODABLE) as u64) as usize;
        log.insert(raise, entry(1, Version::SUPPORTED.to_command()));

        let mut steady = P::empty();
        let mut states = Vec::new();
        for payload in &log {
            apply(&mut steady, payload).unwrap();
            states.push((digest(&steady).unwrap(), steady.version(), chunks(&steady)));
        }
        assert_eq!(states[raise].1, Version::SUPPORTED);

        let (mut replica, mut saved) = (P::empty(), states[0].2.clone());
        while (replica.applied().0.0 as usize) < log.len() {
            let applied = replica.applied().0.0 as usize;
            let end = log.len().min(applied + 1 + rng.below(6) as usize);
            match rng.below(6) {
                0 => replica = restored::<P>(P::empty(), &saved),
                1 => replica = restored::<P>(replica, &states[end - 1].2),
                _ => {
                    let content = |payload: &Bytes| (Epoch::of(1), Content::Commands(payload.clone()));
                    let entries: Vec<_> = log[applied..end].iter().map(content).collect();
                    replica.apply(replica.applied().0.next(), &entries).unwrap();
                }
            }
            let (expected, version, _) = &states[replica.applied().0.0 as usize - 1];
            let found = (digest(&replica).unwrap(), replica.version());
            assert_eq!(found, (*expected, *version), "{}, seed {seed}", recording.name);
            if rng.below(2) == 0 {
                saved = chunks(&replica);
            }
        }
    }
}

fn chunks<M: state_machine::StateMachine>(applier: &Applier<M>) -> Vec<Bytes> {
    let mut writer = applier.checkpoint().unwrap();
    (0..).map_while(|index| writer.chunk(index).unwrap()).map(|(chunk, _)| chunk).collect()
}

fn restored<P: Player>(mut applier: Applier<P::Machine>, chunks: &[Bytes]) -> Applier<P::Machine> {
    applier.restore(&mut |index: u64| chunks.get(index as usize).cloned()).unwrap();
    applier
}

/// An entry with one command, in a session that no recording uses.
fn entry(number: u64, body: Bytes) -> Bytes {
    let command = |number, body| Command { session: SessionId(9), number, acked_below: 0, body };
    Batch { commands: vec![command(0, Bytes::new()), command(number, body)], ..Batch::default() }.to_bytes()
}

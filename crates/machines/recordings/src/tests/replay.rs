//! A log that a release wrote means the same today.

use super::recordings;
use crate::players::{Kv, Player, Redis, Znodes, play};

#[test]
fn released_kv_logs_replay_alike() {
    assert_replays::<Kv>();
}

#[test]
fn released_redis_logs_replay_alike() {
    assert_replays::<Redis>();
}

#[test]
fn released_znodes_logs_replay_alike() {
    assert_replays::<Znodes>();
}

fn assert_replays<P: Player>() {
    for recorded in recordings::<P>() {
        let replayed = play::<P>(&recorded.scenario()).unwrap();
        for (slot, (then, now)) in (1..).zip(recorded.entries.iter().zip(&replayed.entries)) {
            assert_eq!(
                (&now.replies, now.digest),
                (&then.replies, then.digest),
                "{}, slot {slot}: the replies or the state differ from the release's (right). Put the change behind a Feature. Entry: {}",
                recorded.name,
                then.payload.escape_ascii(),
            );
        }
    }
}

//! A log that a release wrote means the same today.

use super::recordings;
use crate::players::{Kv, Player, Redis, Znodes};
use crate::replay::check;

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

#[test]
fn a_replay_finds_another_digest_and_another_reply() {
    let mut recorded = recordings::<Kv>().remove(0);
    recorded.entries.truncate(10);
    recorded.entries[8].digest ^= 1;
    assert!(check::<Kv>(&recorded).unwrap_err().to_string().contains("slot 9:"));
    recorded.entries[6].replies.push('0');
    assert!(check::<Kv>(&recorded).unwrap_err().to_string().contains("slot 7:"));
}

fn assert_replays<P: Player>() {
    for recorded in recordings::<P>() {
        check::<P>(&recorded).expect("a change of effect belongs behind a Feature");
    }
}

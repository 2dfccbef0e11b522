//! Counts that a listing takes from earlier ones.

use etcd_machine::*;
use state_machine::Version;
use types::{Rng, Wire};

use crate::harness::{delete, put, range};
use crate::observed::{Counts, Replica};

fn key(number: u64) -> String {
    format!("k{number:05}")
}

/// Has the keys with even numbers below `2 * keys`.
fn filled(keys: u64) -> Replica {
    let mut replica = Replica::new(Version::SUPPORTED);
    replica
        .append((0..keys).map(|number| Command::Put(put(&key(2 * number), "")).to_bytes()).collect())
        .unwrap();
    replica
}

fn listed(replica: &Replica, request: &RangeRequest) -> RangeResponse {
    let reader = replica.kv.reader().within(ReadLimit { keys: 200, ..ReadLimit::NONE });
    let mut measure = reader.list(request.clone()).unwrap().measure(usize::MAX);
    loop {
        if let Some(Measured::Whole(_, response)) = measure.step(|_, _| 0).unwrap() {
            return response;
        }
    }
}

#[test]
fn pages_and_counts_equal_those_of_a_scan_while_keys_come_and_go() {
    let (mut rng, mut replica, mut from, mut compacted) = (Rng::new(1), filled(600), 0, 600);
    for step in 0..300 {
        let (number, current) = (rng.below(1_200), replica.kv.revision());
        let command = match rng.below(20) {
            0 => {
                compacted = (current - 3).max(compacted);
                Command::Compact { revision: compacted }
            }
            1..6 => Command::DeleteRange(delete(&key(number), &key(number + 5))),
            _ => Command::Put(put(&key(number), "")),
        };
        replica.run(command).ok();
        replica.sweep();
        let revision = [0, (current - rng.below(8) as Revision).max(compacted)][rng.below(2) as usize];
        let end = ["\0", "l", "k01100"][rng.below(3) as usize];
        from = (from + rng.below(40)) % 400;
        let request =
            RangeRequest { revision, limit: 10, count_only: rng.below(4) == 0, ..range(&key(from), end) };
        assert_eq!(listed(&replica, &request), replica.kv.reader().range(&request).unwrap().1, "step {step}");
    }
}

#[test]
fn a_later_page_and_a_repeated_count_cost_the_same_however_many_keys_follow() {
    let reads = [400, 4_000].map(|keys| {
        let mut replica = filled(keys);
        let page = |from: &str| RangeRequest { limit: 10, ..range(from, "l") };
        listed(&replica, &page("k"));
        replica.run(Command::Put(put(&key(101), ""))).unwrap();
        *replica.engine.counts.lock().unwrap() = Counts::default();
        assert_eq!(listed(&replica, &page(&(key(18) + "\0"))).count, keys as i64 - 9);
        assert_eq!(
            listed(&replica, &RangeRequest { count_only: true, ..range("k", "l") }).count,
            keys as i64 + 1
        );
        replica.engine.counts.lock().unwrap().reads
    });
    assert_eq!(reads[0], reads[1]);
}

//! A keyspace with an eviction policy, under the limit that its requests carry: its quota, or what its members' memory allows.

use redis_machine::Request;
use redis_machine::memcached::{self, Action, Expiry, Mode, Operation, Status, Store};
use state_machine::Version;
use types::Rng;

use crate::replica::Replica;

fn cache(version: Version, policy: &str, quota_bytes: u64) -> Replica {
    let mut replica = Replica::at(version);
    replica.quota_bytes = quota_bytes;
    replica.run(&format!("config set maxmemory-policy {policy}"));
    replica
}

/// Writes `count` keys of about a kilobyte, and returns how many were refused.
fn refused(replica: &mut Replica, prefix: &str, count: usize, options: &str) -> usize {
    let value = "x".repeat(1_000);
    (0..count).filter(|key| replica.run(&format!("set {prefix}{key} {value}{options}")) != "+OK").count()
}

/// Applies ticks for as long as the leader would propose them. Returns how many.
fn tick(replica: &mut Replica) -> usize {
    let mut ticks = 0;
    while replica.reader().lock().next_tick_ms() == Some(0) {
        replica.apply(&Request::Tick);
        ticks += 1;
    }
    ticks
}

#[test]
fn a_cache_evicts_for_its_quota_from_version_4_on() {
    for policy in ["allkeys-lru", "allkeys-lfu", "allkeys-random"] {
        let mut replica = cache(Version::SUPPORTED, policy, 50_000);
        replica.run("config set maxmemory 1mb");
        assert_eq!(refused(&mut replica, "k", 100, ""), 0, "{policy}");
        assert!((48_000..=50_000).contains(&replica.used_memory()) && replica.reader().is_cache());

        let mut old = cache(Version(3), policy, 50_000);
        assert_eq!(refused(&mut old, "k", 100, ""), 54, "{policy}");
        assert!(!old.reader().is_cache());
    }
}

#[test]
fn a_volatile_policy_refuses_only_when_no_key_expires() {
    for policy in ["volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl"] {
        let mut replica = cache(Version::SUPPORTED, policy, 50_000);
        assert_eq!(refused(&mut replica, "passing", 100, " ex 100"), 0, "{policy}");
        assert_eq!(refused(&mut replica, "lasting", 40, ""), 0, "{policy}");
        assert!(replica.reader().is_cache());
        assert!(refused(&mut replica, "more", 10, "") > 0, "{policy}");
        assert!(replica.run("set k v ex 100").contains("quota") && !replica.reader().is_cache());
        assert_eq!(replica.run("exists lasting0 lasting39 passing99"), ":2");
    }
}

#[test]
fn a_lowered_limit_is_reached_in_steps_while_writes_go_on() {
    let mut replica = cache(Version::SUPPORTED, "allkeys-lru", 0);
    replica.run(&Vec::from_iter((0..3_000).map(|key| format!("set k{key} v"))).join("; "));
    replica.quota_bytes = 20_000;
    assert_eq!(replica.run("set new v; multi; incr count; exec"), "+OK *1 :1");
    assert!(replica.used_memory() > 100_000 && replica.reader().lock().check_room().is_ok());
    assert_eq!(tick(&mut replica), 5);
    assert!((19_000..=20_000).contains(&replica.used_memory()));
}

#[test]
fn a_cache_far_above_its_limit_does_not_refuse_at_the_hard_limit() {
    let mut replica = cache(Version::SUPPORTED, "allkeys-random", 0);
    // Copies share their bytes, but each counts in full.
    replica.run("setrange k 40000 x");
    replica.run(&Vec::from_iter((0..1_500).map(|key| format!("copy k k{key}"))).join("; "));
    replica.quota_bytes = 1 << 20;
    assert_eq!(replica.run("set new v"), "+OK");
}

#[test]
fn a_shard_that_becomes_a_cache_does_not_evict_for_what_the_other_shards_had_left_it() {
    let mut replica = cache(Version::SUPPORTED, "noeviction", 0);
    refused(&mut replica, "k", 50, "");
    replica.quota_bytes = 1;
    assert_eq!(replica.run("config set maxmemory-policy allkeys-lru; dbsize"), "+OK :50");
}

#[test]
fn memcached_items_are_evicted_for_the_quota() {
    let mut replica = Replica::new();
    for key in 0..100 {
        let value = vec![b'x'; 1_000].into();
        let store =
            Store { mode: Mode::Set, value, flags: 0, expiry: Expiry(0), cas: None, invalidates: false };
        let operations = vec![Operation { key: format!("k{key}").into(), action: Action::Store(store) }];
        let request = Request::Memcached(memcached::Batch { rights: None, quota_bytes: 50_000, operations });
        assert_eq!(replica.apply(&request).memcached[0].status, Status::Done);
    }
    assert!((48_000..=50_000).contains(&replica.used_memory()));
}

#[test]
fn replicas_evict_alike_under_a_limit_that_keeps_changing() {
    let mut rng = Rng::new(1);
    let [mut steady, mut restarted] = [(); 2].map(|()| cache(Version::SUPPORTED, "allkeys-lru", 0));
    for step in 0..600 {
        let quota_bytes = rng.between(5_000, 100_000).max(steady.used_memory() * 7 / 8);
        let write = format!("set k{} {}", rng.below(500), "x".repeat(rng.between(1, 3_000) as usize));
        for replica in [&mut steady, &mut restarted] {
            (replica.quota_bytes, replica.now_ms) = (quota_bytes, replica.now_ms + 50);
            assert_eq!(replica.run(&write), "+OK");
            assert!(replica.used_memory() <= quota_bytes);
        }
        if step % 50 == 49 {
            restarted = restarted.restored();
            assert_eq!(steady.digest(), restarted.digest());
        }
    }
}

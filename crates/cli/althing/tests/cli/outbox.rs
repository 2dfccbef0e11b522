//! The outbox beside a real Redis keyspace.

use cluster::wait::eventually;

use crate::process::plan;

#[test]
fn a_keyspace_that_may_evict_any_key_is_refused_and_earlier_messages_wait_until_it_no_longer_does() {
    let cluster = plan(1).with_ports(&["redis"]).unwrap().started().unwrap();
    let admin = cluster.admin();
    let redis = |line: &str, expected: &str| {
        eventually(|| cluster.redis("redis", 0)?.expect(line, expected)).unwrap()
    };
    redis("config set maxmemory-policy allkeys-lru", "OK");
    eventually(|| admin.is_refused("tx run --publish-stream events=refused", "allkeys-lru")).unwrap();

    // A key of another type keeps the message in the outbox until the policy has changed.
    redis("config set maxmemory-policy volatile-lru", "OK");
    redis("set jobs taken", "OK");
    admin.run("tx run --publish-list jobs=waits").unwrap();
    redis("config set maxmemory-policy allkeys-lfu", "OK");
    eventually(|| admin.mentions("tx outbox list --json", "allkeys-lfu")).unwrap();
    redis("del jobs", "1");
    eventually(|| admin.is_refused("tx run --publish-list other=late", "allkeys-lfu")).unwrap();
    redis("llen jobs", "0");

    redis("config set maxmemory-policy noeviction", "OK");
    redis("lrange jobs 0 -1", "waits");
    redis("exists events", "0");
}

use types::Rng;

use super::fixture::*;
use crate::Settings;
use crate::protocol::{ErrorCode, Request, Write};

const STATS: &str = "/zookeeper/quota/a/zookeeper_stats";

#[test]
fn the_usage_equals_a_count_of_the_subtree_after_any_writes() {
    for seed in 0..4 {
        let (mut cluster, mut rng) = (Cluster::with(Settings::default()), Rng::new(seed));
        let mut client = limited(&mut cluster, "count=2,bytes=-1");
        for _ in 0..200 {
            let path: String = (0..=rng.below(3)).map(|_| *rng.pick(&["/a", "/a-"]).unwrap()).collect();
            let data = vec![7; rng.below(400) as usize];
            let request = match rng.below(4) {
                0 => delete(&path),
                1 => set(&path, &data),
                2 => Request::Write(Write::Multi(vec![creation(&path, &data, 0); 2])),
                _ => Request::Write(Write::Single(creation(&path, &data, rng.below(6) as i32))),
            };
            cluster.call(&mut client, &[request]);
            assert_eq!(shown(&cluster), counted(&cluster), "seed {seed}");
        }
        cluster.pass(10 * TIMEOUT);
        assert_eq!(shown(&cluster), counted(&cluster), "seed {seed}, after expiries and sweeps");
    }
}

#[test]
fn only_an_enforced_hard_limit_refuses_writes() {
    let (soft, hard) = ("count=2,bytes=3", "count=-1,bytes=-1=;byteHardLimit=3;countHardLimit=2");
    for (limits, enforces_quotas, refused) in [(hard, true, 2), (hard, false, 0), (soft, true, 0)] {
        let mut cluster = Cluster::with(Settings { enforces_quotas, ..Settings::default() });
        let mut client = limited(&mut cluster, limits);
        cluster.succeed(&mut client, &[create("/a/1", 0), set("/a", b"123"), create("/b", 0)]);
        let got = cluster.call(&mut client, &[create("/a/2", 0), set("/a/1", b"4")]);
        assert_eq!(got.iter().filter(|got| **got == Got::error(ErrorCode::QuotaExceeded)).count(), refused);
        assert_eq!(shown(&cluster), counted(&cluster));
    }
}

#[test]
fn an_upgrade_counts_older_quotas_and_a_restored_replica_goes_on_counting() {
    let mut cluster = Cluster::new();
    let mut client = limited(&mut cluster, "count=9,bytes=-1");
    cluster.succeed(&mut client, &[set("/a", b"123")]);
    assert_eq!(shown(&cluster), "count=0,bytes=0");

    cluster.upgrade();
    let mut checkpoint = cluster.members[0].checkpoint().unwrap();
    cluster.members[1].restore(&mut |index| Some(checkpoint.chunk(index).unwrap()?.0)).unwrap();
    cluster.succeed(&mut client, &[create("/a/1", 0)]);

    assert_eq!(shown(&cluster), "count=2,bytes=3");
}

/// Creates `/a`, and does what `setquota` does.
fn limited(cluster: &mut Cluster, limits: &str) -> Client {
    let mut client = cluster.connect(0);
    let nodes = [
        ("/a", ""),
        ("/zookeeper/quota/a", ""),
        ("/zookeeper/quota/a/zookeeper_limits", limits),
        (STATS, "count=0,bytes=0"),
    ];
    cluster.succeed(
        &mut client,
        &nodes.map(|(path, data)| Request::Write(Write::Single(creation(path, data.as_bytes(), 0)))),
    );
    client
}

fn shown(cluster: &Cluster) -> String {
    let stats = cluster.replica(1).export().unwrap().nodes().find(|node| node.path == STATS).unwrap();
    String::from_utf8(stats.data.unwrap().to_vec()).unwrap()
}

fn counted(cluster: &Cluster) -> String {
    let export = cluster.replica(0).export().unwrap();
    let below = export.nodes().filter(|node| node.path == "/a" || node.path.starts_with("/a/"));
    let sizes: Vec<_> = below.map(|node| node.data.unwrap().len()).collect();
    format!("count={},bytes={}", sizes.len(), sizes.iter().sum::<usize>())
}

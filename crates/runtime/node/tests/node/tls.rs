//! Members that speak over TLS, and know each other by certificates.
#![allow(clippy::unwrap_used)]

use std::sync::Arc;
use std::time::Duration;

use crate::common::{TIMEOUT, TestCluster, get, put, put_until_done};
use consensus_dispatch::ProtocolName;
use etcd_store::{Cluster, PeerTls};
use tls::testing::{Authority, Wish};
use tls::{Options, Tls};

fn shows(authority: &Authority, name: &str) -> Option<PeerTls> {
    let options = Options { requires_certificate: true, ..authority.options(name, Wish::default()) };
    let accepting = Arc::new(Tls::accepting(options.clone()).unwrap());
    Some(PeerTls { accepting, dialing: Arc::new(Tls::dialing(options).unwrap()) })
}

/// Members at `https://` URLs, with certificates of `authority`.
fn encrypted(size: usize, authority: &Authority) -> TestCluster {
    let mut cluster = TestCluster::new(size);
    let secret = |url: &String| url.replace("http://", "https://");
    let members = cluster.configs[0].cluster.members.iter();
    let members = members.map(|member| (member.name.clone(), member.peer_urls.iter().map(secret).collect()));
    let described = Cluster::new(members.collect(), "test").unwrap();
    for config in &mut cluster.configs {
        config.cluster = described.clone();
        config.listen_peers = config.listen_peers.iter().map(secret).collect();
        config.peer_tls = shows(authority, &config.name);
    }
    cluster
}

#[sim_test::test(multi_thread)]
async fn members_replicate_in_secret_through_deaths_and_large_values() {
    let mut cluster = encrypted(3, &Authority::new());
    for index in 0..3 {
        cluster.start(index);
    }
    let large = "x".repeat(1 << 20);
    for round in 0..8 {
        put_until_done(&cluster.handle(round % 3), &format!("k{round}"), &large).await;
    }
    let leader = cluster.leader().await;
    cluster.kill(leader);
    let other = (leader + 1) % 3;
    put_until_done(&cluster.handle(other), "k", "v").await;
    cluster.start(leader);
    assert_eq!(get(&cluster.handle(leader), "k").await.as_deref(), Some("v"));
    assert_eq!(get(&cluster.handle(leader), "k7").await, Some(large));
}

/// Under BFT the initial members exchange keys before consensus starts.
#[sim_test::test(multi_thread)]
async fn members_that_may_lie_are_founded_in_secret_too() {
    let mut cluster = encrypted(4, &Authority::new());
    cluster.configs.iter_mut().for_each(|config| config.consensus = Some(ProtocolName::Pbft));
    std::thread::scope(|scope| {
        let starting: Vec<_> = cluster
            .configs
            .iter()
            .map(|config| scope.spawn(|| etcd_store::Node::start(config).unwrap()))
            .collect();
        cluster.nodes = starting.into_iter().map(|node| Some(node.join().unwrap())).collect();
    });
    put_until_done(&cluster.handle(0), "k", "v").await;
}

#[sim_test::test(multi_thread)]
async fn a_member_with_a_strangers_certificate_is_none() {
    let authority = Authority::new();
    let mut cluster = encrypted(3, &authority);
    for index in 0..3 {
        cluster.start(index);
    }
    cluster.founded().await;
    put_until_done(&cluster.handle(0), "k", "v").await;
    cluster.kill(2);
    cluster.configs[2].peer_tls = shows(&Authority::named("stranger"), "n2");
    cluster.start(2);
    cluster.kill(1);
    // One member is no quorum, and the other's certificate is not trusted.
    assert!(cluster.handle(0).propose(put("k", "w"), Duration::from_secs(2)).await.is_err());
    cluster.kill(2);
    cluster.configs[2].peer_tls = shows(&authority, "n2");
    cluster.start(2);
    put_until_done(&cluster.handle(0), "k", "w").await;
    cluster.handle(2).read_barrier(TIMEOUT).await.unwrap();
}

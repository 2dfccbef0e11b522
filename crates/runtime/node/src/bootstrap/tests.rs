use std::path::Path;
use std::time::Duration;

use consensus_dispatch::ProtocolName;

use super::*;
use crate::toy::{self, ToyNode};
use crate::{Cluster, Storage};

/// How long a cluster may take to bootstrap and execute a command.
const ENOUGH: Duration = Duration::from_secs(60);

/// The members `n0` to `n3` of one cluster, with their data below `directory`.
fn configs(directory: &Path) -> Vec<Config> {
    let member = |index| (format!("n{index}"), vec![format!("http://{}", sim_test::free_address())]);
    let cluster = Cluster::new((0..4).map(member).collect(), "test").unwrap();
    let config = |index| {
        let storage = Storage::Directory(directory.join(format!("n{index}")));
        let mut config = Config::new(format!("n{index}"), cluster.clone(), storage);
        config.consensus = Some(ProtocolName::Pbft);
        config
    };
    (0..4).map(config).collect()
}

/// Initial members wait for each other, so each starts on a thread of its own.
fn start_all(configs: &[Config]) -> Vec<ToyNode> {
    std::thread::scope(|scope| {
        let started: Vec<_> = configs.iter().map(|config| scope.spawn(|| toy::start(config))).collect();
        started.into_iter().map(|thread| thread.join().unwrap().unwrap()).collect()
    })
}

async fn put((_, handle): &ToyNode, value: &'static str) {
    handle.propose(&value.into(), ENOUGH).await.unwrap();
}

#[sim_test::test(multi_thread)]
async fn founders_learn_each_others_keys_and_keep_them() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path());
    let mut nodes = start_all(&configs);
    put(&nodes[1], "first").await;
    assert!(nodes.iter().all(|(_, handle)| handle.leader().is_some()));

    // A member with another key is refused, even though the rest of its data is intact.
    drop(nodes.remove(3));
    let key = directory.path().join("n3/member/key");
    let secret = std::fs::read(&key).unwrap();
    std::fs::copy(directory.path().join("n2/member/key"), &key).unwrap();
    let refused = toy::start(&configs[3]).unwrap_err();
    assert!(matches!(refused, StartError::OtherKey { .. }), "{refused}");

    // With the right key it starts without asking its peers, two of which are down.
    std::fs::write(&key, secret).unwrap();
    drop(nodes.remove(2));
    nodes.push(toy::start(&configs[3]).unwrap());
    put(&nodes[2], "second").await;
}

#[sim_test::test]
fn the_first_key_of_a_member_counts() {
    let mut known = configs(Path::new("/"))[0].cluster.membership();
    let node = *known.members.keys().next().unwrap();
    record_key(&mut known, node, [1; 32]);
    record_key(&mut known, node, [2; 32]);
    assert_eq!(key_of(&known, node), Some([1; 32]));
}

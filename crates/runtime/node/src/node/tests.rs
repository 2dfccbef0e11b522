//! A member refuses the data and the peers of another protocol. The other protocol here is Raft under an unknown number, as a newer
//! version might have one.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;

use consensus::{Change, Lane};
use consensus_dispatch::{ProtocolName, ProtocolNumber};
use transport::{Hello, MemberContext, Purpose, UNSIGNED, VERDICT_LEN, Verdict};

use types::{NodeId, Wire};

use super::*;
use crate::toy::{self, ToyBinding};
use crate::{Cluster, Storage};

const RAFT: ProtocolNumber = ProtocolName::Raft.number();

/// No protocol has this number. A higher one would spill into the bits of a greeting that hold the version.
const OTHER: ProtocolNumber = ProtocolNumber(15);

/// How long a test waits for a member.
const WAIT_MAX: Duration = Duration::from_secs(20);

/// The members `n0`, `n1`, … of one cluster, with their data below `directory`.
pub(super) fn configs(directory: &Path, count: usize) -> Vec<Config> {
    let member = |index| (format!("n{index}"), vec![format!("http://{}", sim_test::free_address())]);
    let cluster = Cluster::new((0..count).map(member).collect(), "test").unwrap();
    let config = |index| {
        let storage = Storage::Directory(directory.join(format!("n{index}")));
        Config::new(format!("n{index}"), cluster.clone(), storage)
    };
    (0..count).map(config).collect()
}

/// Starts an initial member as another protocol would.
fn start_other(config: &Config) -> Result<Node, StartError> {
    let (_, mut identified) = identify(config)?;
    identified.identity.protocol = OTHER;
    launch::<raft::Raft>(config, identified, &mut Opener::new(ToyBinding::default(), None))
}

fn forget_identity(directory: &Path) {
    std::fs::remove_file(directory.join("n0/member/identity")).unwrap();
}

#[sim_test::test]
fn the_data_of_another_protocol_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let mut config = configs(directory.path(), 1).remove(0);
    drop(start_other(&config).unwrap());
    for consensus in [None, Some(ProtocolName::Raft)] {
        config.consensus = consensus;
        let refused = toy::start(&config).unwrap_err();
        assert!(matches!(refused, StartError::UnknownProtocol { found: OTHER, .. }), "{refused}");
    }
    // The log's header names the protocol too.
    forget_identity(directory.path());
    let refused = toy::start(&config).unwrap_err();
    assert!(matches!(refused, StartError::UnknownProtocol { found: OTHER, .. }), "{refused}");
}

#[sim_test::test]
fn a_refusal_says_which_protocol_to_ask_for() {
    let directory = tempfile::tempdir().unwrap();
    let config = configs(directory.path(), 1).remove(0);
    drop(toy::start(&config).unwrap());
    forget_identity(directory.path());
    let refused = start_other(&config).unwrap_err();
    assert!(matches!(refused, StartError::OtherProtocol { found: RAFT, asked: OTHER, .. }), "{refused}");
    assert!(refused.to_string().ends_with("start this member with --consensus raft"), "{refused}");
    drop(toy::start(&config).expect("its own protocol is still welcome"));
}

#[sim_test::test]
fn the_greeting_of_another_protocol_is_refused() {
    let directory = tempfile::tempdir().unwrap();
    let config = configs(directory.path(), 2).remove(0);
    let node = toy::start(&config).unwrap().0;
    let verdict = |protocol| {
        let hello = Hello {
            purpose: Purpose::Talk(Lane::Control),
            protocol,
            cluster: config.cluster.id,
            from: config.cluster.member("n1").unwrap().id,
            to: node.handle().id(),
            incarnation: transport::process_id(1),
            signature: UNSIGNED,
        };
        let mut stream = TcpStream::connect(config.listen_peers[0].trim_start_matches("http://")).unwrap();
        stream.set_read_timeout(Some(WAIT_MAX)).unwrap();
        stream.write_all(&hello.encode()).unwrap();
        let mut verdict = [0; VERDICT_LEN];
        stream.read_exact(&mut verdict).unwrap();
        Verdict::decode(&verdict).unwrap()
    };
    assert_eq!(verdict(OTHER), Verdict::OtherProtocol(RAFT));
    assert!(matches!(verdict(RAFT), Verdict::Introduce(_)));
}

#[sim_test::test]
fn a_founder_is_told_that_the_others_run_another_protocol() {
    let directory = tempfile::tempdir().unwrap();
    let configs = configs(directory.path(), 2);
    let _other = start_other(&configs[0]).unwrap();
    let refused = toy::start(&configs[1]).unwrap_err();
    assert!(matches!(refused, StartError::UnknownProtocol { found: OTHER, .. }), "{refused}");
    assert!(!directory.path().join("n1").exists(), "nothing was written that would have to be removed");
}

#[sim_test::test(multi_thread)]
async fn a_joiner_learns_the_protocol_from_the_cluster() {
    let directory = tempfile::tempdir().unwrap();
    let founder = configs(&directory.path().join("founder"), 1).remove(0);
    let other = start_other(&founder).unwrap();
    let handle = other.handle();
    assert_eq!(tokio::time::timeout(WAIT_MAX, handle.wait_ready()).await, Ok(true));

    let mut joiner = configs(&directory.path().join("joiner"), 2).remove(1);
    let context = MemberContext::at(joiner.peer_urls()).to_bytes();
    handle.reconfigure(&[Change::AddLearner { node: NodeId(7), context }], WAIT_MAX).await.unwrap();
    let members = [("n0".to_owned(), founder.peer_urls()), ("n1".to_owned(), joiner.peer_urls())];
    joiner.cluster = Cluster::new(members.into(), "test").unwrap();
    joiner.joins = true;
    let refused = tokio::task::spawn_blocking(move || toy::start(&joiner)).await.unwrap().unwrap_err();
    assert!(matches!(refused, StartError::UnknownProtocol { found: OTHER, .. }), "{refused}");
}

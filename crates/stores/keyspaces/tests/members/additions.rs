//! Additions of members that are repeated or interrupted.

use consensus::{Change, ChangeRefusal, Refusal};
use etcd_machine::{Caller, Command};
use futures_util::future::join_all;
use node::{AdminError, MemberContext};
use types::{NodeId, Wire};

use crate::harness::{Members, WAIT_MAX, until};

/// Each request draws an id of its own, and none has seen the others when it checks that the address is free.
#[sim_test::test(multi_thread)]
async fn an_addition_that_is_sent_to_every_member_at_once_adds_one() {
    let members = Members::start(3).await;
    let add = async |index: usize| {
        let (keyspaces, change) = (members.at(index), [learner(NodeId(100 + index as u64))]);
        until(async || {
            let outcome = keyspaces.default_store().reconfigure(&change, WAIT_MAX).await;
            matches!(outcome, Ok(()) | Err(AdminError::Refused(Refusal::Change(ChangeRefusal::Exists(_)))))
        })
        .await;
    };
    join_all((0..3).map(add)).await;
    let keyspaces = members.at(0);
    keyspaces.default_store().read_barrier(WAIT_MAX).await.unwrap();
    assert_eq!(keyspaces.default_store().members().len(), 4);
}

#[sim_test::test(multi_thread)]
async fn a_standby_becomes_a_full_member_although_the_member_that_adds_it_crashes_halfway() {
    let (mut members, standby) = (Members::start(1).await, NodeId(100));
    members.at(0).announce_standby(standby).await.unwrap();
    // With the runner gone, nothing can take the second step before the crash.
    let (runner, node) = members.running[0].take().unwrap();
    runner.stop().await;
    until(async || node.handle().reconfigure(&[learner(standby)], WAIT_MAX).await.is_ok()).await;
    drop(node);

    members.spawn(0);
    until(async || members.at(0).catalog().is_full_member(standby)).await;
}

/// A new member dials the stored URLs.
#[sim_test::test(multi_thread)]
async fn a_sole_member_that_moves_stores_its_new_url() {
    let mut members = Members::start(1).await;
    let url = members.move_sole_member().await;
    until(async || members.at(0).default_store().members()[0].peer_urls == [url.as_str()]).await;
}

#[sim_test::test(multi_thread)]
async fn a_member_takes_back_the_client_urls_that_its_clone_has_published() {
    let members =
        Members::start_with(1, |config| config.client_urls = vec!["http://original:2379".to_owned()]).await;
    let keyspaces = members.at(0);
    let default = keyspaces.default_store();
    let clone = etcd_machine::Member {
        id: default.id().0,
        name: "n0".to_owned(),
        peer_urls: Vec::new(),
        client_urls: vec!["http://clone:2379".to_owned()],
    };
    default.propose(Command::PublishMember(clone).by(Caller::Server), WAIT_MAX).await.unwrap();
    assert_eq!(default.members()[0].client_urls, ["http://clone:2379"]);
    until(async || default.members()[0].client_urls == ["http://original:2379"]).await;
}

fn learner(node: NodeId) -> Change {
    Change::AddLearner { node, context: MemberContext::at(vec!["http://127.0.0.1:1".to_owned()]).to_bytes() }
}

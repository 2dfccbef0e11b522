//! Several groups on each member, which share its workers and its connections.

use std::time::{Duration, Instant};

use crate::common::{TestCluster, WAIT_MAX, get_local, put_until_done, until};
use consensus::{Member, Membership, Standing};
use etcd_store::{Handle, MemberContext, Node, Storage};
use node::GroupConfig;
use types::Wire;

const MEMBERS: usize = 3;

/// A cluster, and the replicas of its further groups by group and member. Those are dropped first.
struct Groups {
    replicas: Vec<[Option<Node>; MEMBERS]>,
    cluster: TestCluster,
}

impl Groups {
    async fn started(count: usize) -> Groups {
        let cluster = TestCluster::started(MEMBERS).await;
        let mut groups = Groups { replicas: (0..count).map(|_| Default::default()).collect(), cluster };
        for group in 0..count {
            (0..MEMBERS).for_each(|member| groups.start(group, member));
        }
        for replica in groups.replicas.iter().flatten().flatten() {
            assert_eq!(tokio::time::timeout(WAIT_MAX, replica.handle().wait_ready()).await, Ok(true));
        }
        groups
    }

    fn start(&mut self, group: usize, member: usize) {
        let mut config = self.cluster.configs[member].clone();
        let voter = |it: &node::InitialMember| {
            (it.id, Member::new(Standing::Voter, MemberContext::at(it.peer_urls.clone()).to_bytes()))
        };
        config.storage =
            Storage::Directory(self.cluster.directory.path().join(format!("g{group}-n{member}")));
        config.group = Some(GroupConfig {
            keyspace: format!("g{group}"),
            cluster: 1_000 + group as u64,
            member: self.cluster.id(member),
            hosts: Default::default(),
            is_initial_member: true,
            known: Membership {
                members: config.cluster.members.iter().map(voter).collect(),
                ..Membership::default()
            },
        });
        self.replicas[group][member] = Some(Node::start(&config).expect("the replica starts"));
    }

    fn handle(&self, group: usize, member: usize) -> Handle {
        self.replicas[group][member].as_ref().expect("the replica runs").handle()
    }

    /// The member that leads `group`, if all of its running replicas agree on one that runs.
    fn leader(&self, group: usize) -> Option<usize> {
        let running = || (0..MEMBERS).filter(|member| self.replicas[group][*member].is_some());
        running().find(|leader| {
            running()
                .all(|member| self.handle(group, member).leader() == Some(self.handle(group, *leader).id()))
        })
    }

    /// Waits until no replica has sent a byte for two election timeouts.
    async fn until_quiescent(&self) {
        let sent = |node: &Node| {
            node.handle().metrics().peers().iter().map(|(_, peer)| peer.sent_bytes.get()).sum::<u64>()
        };
        let mut last = (0, Instant::now());
        until("all groups are quiescent", || {
            let total = self.replicas.iter().flatten().flatten().map(sent).sum();
            if total != last.0 {
                last = (total, Instant::now());
            }
            last.1.elapsed() > Duration::from_secs(1)
        })
        .await;
    }
}

#[sim_test::test(multi_thread)]
async fn quiescent_groups_replace_a_dead_leader_quiesce_without_it_and_catch_it_up() {
    let mut groups = Groups::started(4).await;
    groups.until_quiescent().await;
    let dead = groups.leader(0).unwrap();
    // Group 0 takes the connections with it, so the replicas cannot say goodbye.
    groups.cluster.kill(dead);
    groups.replicas.iter_mut().for_each(|replicas| replicas[dead] = None);
    until("every group has a leader, without a request", || {
        (0..4).all(|group| groups.leader(group).is_some())
    })
    .await;
    for group in 0..4 {
        put_until_done(&groups.handle(group, (dead + 1) % MEMBERS), "k", "v").await;
    }
    groups.until_quiescent().await;

    groups.cluster.start(dead);
    (0..4).for_each(|group| groups.start(group, dead));
    until("it has caught up", || (0..4).all(|group| get_local(&groups.handle(group, dead), "k").is_some()))
        .await;
}

#[sim_test::test(multi_thread)]
async fn a_leader_that_stops_on_a_living_member_is_replaced_in_its_group_alone() {
    let mut groups = Groups::started(2).await;
    groups.until_quiescent().await;
    let (stopped, epoch) = (groups.leader(0).unwrap(), groups.handle(1, 0).epoch());
    groups.replicas[0][stopped] = None;
    until("it is replaced without a request", || groups.leader(0).is_some()).await;
    assert_eq!(groups.handle(1, 0).epoch(), epoch);
}

/// `SharedReaderNeverWaits`. The stuck replica is sent more than it may queue, and more than its credit.
#[sim_test::test(multi_thread)]
async fn a_replica_whose_apply_is_stuck_takes_in_a_bounded_amount_and_holds_up_no_other_group() {
    const VALUES: u64 = 56;
    let groups = Groups::started(2).await;
    until("there is a leader", || groups.leader(0).is_some()).await;
    let leader = groups.leader(0).unwrap();
    let (member, value) = ((leader + 1) % MEMBERS, "x".repeat(1 << 20));
    let (stuck, (release, released)) = (groups.handle(0, member), std::sync::mpsc::channel::<()>());
    stuck.at_slot(
        groups.handle(0, leader).replication().last.next(),
        Box::new(move || released.recv().unwrap_or_default()),
    );
    for number in 0..VALUES {
        put_until_done(&groups.handle(0, leader), &format!("k{number}"), &value).await;
    }
    put_until_done(&groups.handle(1, member), "k", "v").await;
    assert!(stuck.replication().last < groups.handle(0, leader).replication().last);
    drop(release);
    until("it has caught up", || get_local(&stuck, &format!("k{}", VALUES - 1)).is_some()).await;
}

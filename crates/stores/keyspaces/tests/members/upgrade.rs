//! Which version a cluster runs.

use keyspaces::{ETCD, KeyspaceError, Keyspaces, Version};

use crate::harness::{Members, WAIT_MAX, until};

#[sim_test::test(multi_thread)]
async fn a_new_cluster_and_its_keyspaces_start_at_the_newest_version() {
    let members = Members::after_early_restart(3).await;
    let keyspaces = members.at(0);
    assert!((0..3).all(|index| members.at(index).default_store().version() == Version::SUPPORTED));
    until(async || keyspaces.upgrade_status().await.is_ok_and(|status| status.is_finalized())).await;
    assert!(!keyspaces.has_catalog());

    keyspaces.create(&keyspaces.default_spec("events", ETCD)).await.unwrap();
    let group = keyspaces.open("events").await.unwrap().groups.remove(0);
    group.node.read_barrier(WAIT_MAX).await.unwrap();
    assert_eq!(group.node.version(), Version::SUPPORTED);
}

#[sim_test::test(multi_thread)]
async fn an_existing_cluster_serves_at_the_last_releases_version_until_it_is_finalized_with_every_member() {
    let mut members = Members::existing(3).await;
    let keyspaces = members.at(0);
    keyspaces.create(&keyspaces.default_spec("events", ETCD)).await.unwrap();
    let placed = keyspaces::Spec { replicas: Some(1), ..keyspaces.default_spec("placed", ETCD) };
    keyspaces.create(&placed).await.unwrap();

    members.stop(2).await;
    until(async || keyspaces.upgrade_status().await.is_ok()).await;
    let refusal = keyspaces.finalize().await.unwrap_err();
    assert!(
        matches!(&refusal, KeyspaceError::Unreachable(who) if who.starts_with("member n2 ")),
        "{refusal}"
    );
    members.spawn(2);
    let unfinalized = ([Version::OLDEST_SERVED; 3].into(), [Version::OLDEST_SERVED; 3].into());
    until(async || versions(&keyspaces).await == unfinalized).await;

    for index in [0, 2] {
        until(async || members.at(index).finalize().await.is_ok()).await;
    }
    let finalized = ([Version::SUPPORTED; 3].into(), [Version::SUPPORTED; 3].into());
    assert_eq!(versions(&keyspaces).await, finalized);

    members.stop(2).await;
    members.spawn(2);
    assert_eq!(members.at(2).config().port.version.get(), Version::SUPPORTED, "the binding is durable");
    assert_eq!(versions(&keyspaces).await, finalized);
}

#[sim_test::test(multi_thread)]
async fn finalizing_creates_no_catalog() {
    let members = Members::existing(1).await;
    assert_eq!(members.at(0).default_store().version(), Version::OLDEST_SERVED);
    assert_eq!(members.at(0).finalize().await.unwrap().version, Version::SUPPORTED);
    assert!(!members.at(0).has_catalog());
}

/// What each member is bound to and each group runs, once all of them are known.
async fn versions(keyspaces: &Keyspaces) -> (Vec<Version>, Vec<Version>) {
    let known = async || {
        let status = keyspaces.upgrade_status().await.ok()?;
        let bound = status.members.iter().map(|member| Some(member.answer.as_ref().ok()?.bound));
        Some((
            bound.collect::<Option<_>>()?,
            status.groups.iter().map(|it| it.version).collect::<Option<_>>()?,
        ))
    };
    until(async || known().await.is_some()).await;
    known().await.unwrap()
}

//! How the catalog is stored.

use futures_util::future::try_join_all;
use keyspaces::{ETCD, Keyspaces, Survivor};

use crate::harness::{Members, until};

#[sim_test::test(multi_thread)]
async fn a_cluster_that_is_not_finalized_keeps_its_catalog_in_rows() {
    let mut members = Members::existing(1).await;
    let keyspaces = members.at(0);
    keyspaces.create(&keyspaces.default_spec("events", ETCD)).await.unwrap();
    let catalog = keyspaces.current_catalog().await.unwrap();
    assert_eq!((catalog.groups_max(), row_count(&keyspaces)), (1000, 2));

    let specs: Vec<_> = (0..16).map(|number| keyspaces.default_spec(&format!("k{number}"), ETCD)).collect();
    try_join_all(specs.iter().map(|spec| keyspaces.create(spec))).await.unwrap();
    keyspaces.delete("events").await.unwrap();
    assert_eq!((keyspaces.groups().len(), row_count(&keyspaces)), (17, 32));

    let last = keyspaces.current_catalog().await.unwrap();
    drop(keyspaces);
    members.stop(0).await;
    assert_eq!(Survivor::open(&members.data_dir(0), None).unwrap().catalog.as_ref(), Some(&last));
    members.spawn(0);
    until(async || members.at(0).groups().len() == 17).await;
}

fn row_count(keyspaces: &Keyspaces) -> usize {
    keyspaces.default_store().reader().catalog_with_rows().unwrap().1.len()
}

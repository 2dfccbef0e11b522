//! The files that etcd's own tools write, and a backup of ours that etcd has to change.

use anyhow::{Context, ensure};
use cluster::{Cluster, tools};
use rustix::process::Signal;

use super::contents::Contents;
use super::fill;
use super::fixture::Fixture;

/// One store in the forms that it takes over its life. Each must import as what etcd itself serves from it.
pub fn of_etcds_tools(fixture: &Fixture, seed: u64) -> anyhow::Result<()> {
    let check = |what: &str, file: &str, expected: &Contents| {
        let moved = fixture.althing(1)?;
        let said = fixture.import(&moved, file).context(what.to_owned())?;
        expected.compare(&fixture.contents(&moved)?).context(what.to_owned())?;
        ensure!(said.contains("unverified") == file.ends_with("snap/db"), "{what}: {said}");
        println!("{what}: {said}");
        anyhow::Ok(())
    };
    let snapshot = fixture.path("etcd.db");
    let save = format!("snapshot|save|{snapshot}");

    let mut etcd = fixture.etcd()?;
    let source = etcd.endpoints();
    fixture.etcdctl(&etcd, &save)?;
    check("an empty store", &snapshot, &fixture.contents(&etcd)?)?;

    fixture.block_on(fill::grant(&source))?;
    fixture.block_on(fill::write(&source, seed, 100))?;
    // Their delete is one revision, and larger than a request may be.
    fixture.block_on(fill::numbered_keys(&source, 110, 20_000, 0))?;
    fixture.etcdctl(&etcd, "del|numbered|--prefix")?;
    fixture.block_on(async { fill::compact(&source, fill::revision(&source).await?).await })?;
    fixture.etcdctl(&etcd, "put|after|the compaction")?;
    let expected = fixture.contents(&etcd)?;
    fixture.etcdctl(&etcd, &save)?;
    etcd.stop(0, Signal::TERM)?;
    check("member/snap/db with deletes at the compacted revision", &database(&etcd), &expected)?;
    tools::run(fixture.etcdutl().args(["defrag", "--data-dir"]).arg(&etcd.nodes[0].data_dir))?;
    check("the same after defrag", &database(&etcd), &expected)?;

    let bumped = fixture.restored(&snapshot, &["--bump-revision", "1000000000", "--mark-compacted"])?;
    let unstarted = fixture.path("snap/db");
    std::fs::create_dir(fixture.path("snap"))?;
    std::fs::copy(database(&bumped), &unstarted)?;
    let bumped = bumped.started()?;
    check("restored with --bump-revision", &unstarted, &fixture.contents(&bumped)?)?;
    fixture.block_on(fill::write(&bumped.endpoints(), seed + 1, 20))?;
    fixture.etcdctl(&bumped, &save)?;
    check("the same after more writes", &snapshot, &fixture.contents(&bumped)?)
}

/// A compaction deletes rows, which makes bbolt rebalance the tree that we wrote.
pub fn backup_is_compacted_by_etcd(fixture: &Fixture) -> anyhow::Result<()> {
    let ours = fixture.althing(1)?;
    // Three rows fill a leaf, and 123 leaves a branch page: two rows are left over for one more leaf.
    fixture.block_on(fill::numbered_keys(&ours.endpoints(), 369, 16, 1100))?;
    for _ in 0..2 {
        fixture.etcdctl(&ours, &format!("put|last|{}", "v".repeat(1100)))?;
    }
    let backup = fixture.path("ours.db");
    fixture.run_althing(&ours, &["snapshot", "save", &backup])?;
    tools::run(fixture.etcdutl().args(["snapshot", "status", &backup]))?;
    let etcd = fixture.restored(&backup, &[])?.started()?;
    for cluster in [&ours, &etcd] {
        let endpoints = cluster.endpoints();
        fixture.block_on(async { fill::compact(&endpoints, fill::revision(&endpoints).await?).await })?;
    }
    // A defragmentation commits the compaction, and reads the whole tree.
    fixture.etcdctl(&etcd, "defrag").with_context(|| etcd.log_tail(0))?;
    fixture.contents(&ours)?.compare(&fixture.contents(&etcd)?)?;
    println!("a backup with one leaf more than a branch page holds: etcd restores and compacts it");
    Ok(())
}

fn database(etcd: &Cluster) -> String {
    etcd.nodes[0].data_dir.join("member/snap/db").display().to_string()
}

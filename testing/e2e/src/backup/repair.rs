//! Two of five members are lost, and with them the quorum of placed shards. Then one of them comes back.

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::tools::Althing;
use cluster::wait::{eventually, until};

use super::data::{self, REDIS, ZOOKEEPER};
use super::is_partial;

const KEYS: u64 = 200;
const EVENTS: &str = "events";

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = data::plan(althing, 5)?.started()?;
    let outcome = lose_two(&mut cluster);
    cluster.explain(outcome)
}

fn lose_two(cluster: &mut Cluster) -> anyhow::Result<()> {
    // Three groups of four replicas have two members in common, and keep two survivors each.
    data::create(cluster, "--replicas 4", KEYS)?;
    cluster.althing(0).run(&format!("keyspace create {EVENTS} --replicas 4"))?;
    cluster.althing(0).run("keyspace create single --model redis --shards 5 --replicas 1")?;
    let hosts = |keyspace| anyhow::Ok(cluster.voters(keyspace, 0)?.remove(0));
    let hosts = [hosts(EVENTS)?, hosts(REDIS)?, hosts(ZOOKEEPER)?];
    let lost: Vec<_> =
        (0..5).filter(|member| hosts.iter().all(|hosts| hosts.contains(member))).take(2).collect();
    let mut survivors = hosts[0].iter().copied().filter(|member| !lost.contains(member));
    let (behind, ahead) = survivors.next().zip(survivors.next()).context("no two survivors")?;
    let admin = cluster.althing(ahead);
    admin.mentions(&format!("keyspace repair {EVENTS} --i-accept-data-loss"), "nothing to repair")?;

    cluster.kill(&[behind])?;
    eventually(|| admin.run(&format!("--keyspace {EVENTS} put latest write")))?;
    cluster.kill(&lost)?;
    eventually(|| admin.is_refused(&format!("--keyspace {EVENTS} get latest"), ""))?;
    cluster.spawn(behind)?;
    eventually(|| cluster.althing(behind).run("put quorum back"))?;
    let save = format!("snapshot save --all {}", cluster.dir().join("backup").display());
    is_partial(
        &cluster.althing(behind),
        &save,
        &["keyspace events: it has no quorum", "keyspace single: shard", "is missing"],
    )?;
    admin.is_refused("keyspace repair single --i-accept-data-loss", "not every shard")?;
    admin.run("keyspace delete single")?;
    admin.is_refused(&format!("members remove {}", cluster.name(lost[0])), "keyspace repair")?;
    admin.is_refused(&format!("keyspace repair {EVENTS}"), "nothing was changed")?;
    for keyspace in [EVENTS, REDIS, ZOOKEEPER] {
        cluster
            .althing(behind)
            .mentions(&format!("keyspace repair {keyspace} --i-accept-data-loss"), "repaired from")?;
    }
    eventually(|| cluster.althing(behind).prints(&format!("--keyspace {EVENTS} get latest"), "write"))?;
    let said = eventually(|| admin.run(&format!("--keyspace {EVENTS} put latest repair")))?;
    let revision: u64 = said.split(' ').next_back().context("no revision")?.parse()?;
    ensure!(revision > 1 << 32, "the lost replicas may have given out revision {revision}");
    println!("shards of three models go on from the survivor with the newest log");

    cluster.restart(&lost[1..])?;
    let seen = eventually(|| cluster.althing(lost[1]).run(&format!("--keyspace {EVENTS} get latest")))?;
    ensure!(seen == "repair", "a member that has come back serves its old replica");
    admin.insist(&format!("members remove {}", cluster.name(lost[0])), "no member")?;
    for keyspace in [EVENTS, REDIS, ZOOKEEPER] {
        until("the shard has four replicas again", || Ok(cluster.voters(keyspace, ahead)?[0].len() == 4))?;
    }
    data::check(cluster, lost[1], KEYS)?;
    println!("a lost member that returns gets new replicas, the other is removed, and no key is missing");
    Ok(())
}

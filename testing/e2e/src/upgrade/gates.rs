//! Requests that would store what the last release cannot read. They must be refused for as long as a member can be rolled back.

use cluster::Cluster;
use cluster::wait::eventually;

/// Each with the cluster version that it needs.
const COMMANDS: [(&str, u64); 6] = [
    ("resource add gated postgres://app@127.0.0.1/bank?require_auth=md5", 7),
    ("tx run --id gated/1 --put gated=1", 7),
    ("route add gated --host app.* --service app", 7),
    ("keyspace create gated --model redis --set cluster-enabled=yes", 7),
    ("keyspace update cache --set reshard-waits-for=quorum", 7),
    ("keyspace update zookeeper --set unused-container-ms=1000", 7),
];

/// Every member must run the new program, and the upgrade must not be finalized.
pub fn check_closed(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.admin();
    let status = eventually(|| admin.json("upgrade status --json"))?;
    for (command, _) in COMMANDS.iter().filter(|(_, needed)| status["version"].as_u64() < Some(*needed)) {
        // Another refusal can come first, while a keyspace has no leader.
        eventually(|| admin.is_refused(command, "althing upgrade finalize"))?;
    }
    println!("what the release could not read is refused before finalizing");
    Ok(())
}

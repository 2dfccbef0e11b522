//! An operator changes the quota of `system`. Every service that keeps rows there follows it, down and up, without a restart.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::wait::{eventually, eventually_within};
use serde_json::json;
use workloads::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(500);
const AMPLE_BYTES: u64 = 64 << 20;
/// Less than the coordinator's own row.
const SCANT_BYTES: u64 = 64;
/// For a change to reach a member, with room for an election.
const EFFECT_LIMIT: Duration = Duration::from_secs(10);

/// Requests that add rows. `$N` is a new name.
const NEW_WORK: [(&str, &str); 6] = [
    ("POST /althing/v1/transactions", r#"{"operations": [{"put": "quota", "value": "$N"}]}"#),
    ("POST /api/dtmsvr/prepare", r#"{"gid": "$N", "trans_type": "tcc"}"#),
    ("GET /api/dtmsvr/subscribe?topic=$N&url=http://$IP/", ""),
    ("PUT /v1/kv/$N", "value"),
    ("PUT /v1/session/create", r#"{"Checks": [], "NodeChecks": []}"#),
    ("PUT /v1/catalog/register", r#"{"Node": "$N", "Address": "$IP"}"#),
];

/// The operator, and a client of each service.
pub struct SystemQuota;

impl SystemQuota {
    pub fn new(cluster: &Cluster) -> anyhow::Result<SystemQuota> {
        let admin = cluster.althing(0);
        admin.insist("keyspace create system", "already exists").map(|()| SystemQuota)
    }
}

impl Workload for SystemQuota {
    /// The requests that did not follow a change.
    type History = Vec<String>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<String>> {
        cluster.client("default", PAUSE, Ok, |member| {
            set_quota(*member, rand::random_range(AMPLE_BYTES..2 * AMPLE_BYTES))?;
            expect(*member, NEW_WORK[rand::random_range(..NEW_WORK.len())], true)
        });
        let members = cluster.addresses("default");
        let mut stale = Vec::new();
        for bytes in [SCANT_BYTES, AMPLE_BYTES] {
            eventually(|| set_quota(members[0], bytes))?;
            for work in NEW_WORK {
                let follows = |member: &SocketAddr| {
                    eventually_within(EFFECT_LIMIT, || expect(*member, work, bytes == AMPLE_BYTES))
                };
                let error = members.iter().try_for_each(follows).err();
                stale.extend(error.map(|error| format!("with a quota of {bytes} bytes, {error:#}")));
            }
        }
        Ok(stale)
    }

    fn check(stale: &Vec<String>) -> anyhow::Result<String> {
        ensure!(stale.is_empty(), "{}", stale.join("\n"));
        Ok(format!("{} kinds of work followed the quota at every member", NEW_WORK.len()))
    }
}

fn set_quota(member: SocketAddr, bytes: u64) -> anyhow::Result<()> {
    let change = json!({ "options": { "quota-bytes": bytes.to_string() } });
    net::json(member, "PATCH /althing/v1/keyspaces/system", &change).map(drop)
}

fn expect(member: SocketAddr, (target, body): (&'static str, &str), has_room: bool) -> anyhow::Result<()> {
    let name = format!("quota-{:x}", rand::random::<u64>());
    let fill = |text: &str| text.replace("$N", &name).replace("$IP", &sim_env::CONTROLLER_IP.to_string());
    let answer = net::request(member, &fill(target), &fill(body)).context(target)?;
    ensure!(
        answer.status == if has_room { 200 } else { 507 },
        "{target} gets {} {}",
        answer.status,
        answer.body
    );
    Ok(())
}

//! A member whose disk hangs still passes renewals on to the leader.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use cluster::http;
use serde_json::{Value, json};
use workloads::net;

use crate::attrition::until;
use crate::site::Site;

const LOCK: &str = "through-a-hung-disk";
/// etcd's Go client asks for this on every stream of renewals.
const REQUIRE_LEADER: &str = "Grpc-Metadata-hasleader: true\r\n";

/// A client with one endpoint, which holds a lock.
pub struct Holder {
    member: SocketAddr,
    grant: Value,
}

impl Holder {
    pub fn acquire(site: &Site, node: usize) -> anyhow::Result<Holder> {
        let member = site.cluster.nodes[node].address("default");
        let grant = net::json(
            member,
            "POST /althing/v1/locks/acquire",
            &json!({ "name": LOCK, "ttl_seconds": 600 }),
        )?;
        Ok(Holder { member, grant })
    }

    /// Waits until the member refuses reads, and then renews the lock and its lease.
    pub fn renews(&self, site: &mut Site) -> anyhow::Result<()> {
        let etcd = |target, body| http::json_over(net::connect(self.member)?, target, REQUIRE_LEADER, &body);
        until(site, "the member is stalled", |_| {
            etcd("POST /v3/kv/range", json!({ "key": "aw==", "serializable": true }))
                .err()
                .context("it serves")
        })?;
        let lease = self.grant["lease"].as_str().context("the grant names no lease")?;
        let renewal = json!({ "name": LOCK, "lease": lease, "fence": self.grant["fence"] });
        net::json(self.member, "POST /althing/v1/locks/renew", &renewal).context("renewing a lock")?;
        let renewed =
            etcd("POST /v3/lease/keepalive", json!({ "ID": i64::from_str_radix(lease, 16)?.to_string() }))?;
        ensure!(renewed["result"]["TTL"].is_string(), "the lease is not renewed: {renewed}");
        Ok(())
    }
}

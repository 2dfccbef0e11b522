//! A member whose disk hangs still passes renewals on to the leader.

use std::net::SocketAddr;

use anyhow::{Context, ensure};
use cluster::http;
use serde_json::{Value, json};
use workloads::freshness::Feed;
use workloads::net;
use workloads::zookeeper::{Session, Znodes};

use crate::attrition::{pass, until};
use crate::site::Site;

const LOCK: &str = "through-a-hung-disk";
const ZNODES: Znodes = Znodes("zookeeper");
/// etcd's Go client asks for this on every stream of renewals.
const REQUIRE_LEADER: &str = "Grpc-Metadata-hasleader: true\r\n";

/// A client with one endpoint, which holds a lock. If the run has those services, it also has a TTL check and a ZooKeeper session.
pub struct Holder {
    member: SocketAddr,
    grant: Value,
    session: Option<Session>,
}

impl Holder {
    pub fn acquire(site: &Site, node: usize) -> anyhow::Result<Holder> {
        let member = site.cluster.nodes[node].address("default");
        let grant = net::json(
            member,
            "POST /althing/v1/locks/acquire",
            &json!({ "name": LOCK, "ttl_seconds": 600 }),
        )?;
        if site.setup.has_service("registry") {
            consul(
                member,
                "register",
                &json!({ "Name": LOCK, "TTL": "1h", "Status": "warning" }).to_string(),
            )?;
        }
        let open = || Session::open(site.cluster.nodes[node].address(ZNODES.0), 0);
        Ok(Holder { member, grant, session: site.setup.has_port(ZNODES.0).then(open).transpose()? })
    }

    /// Waits until the member refuses reads, and then renews everything.
    pub fn renews(self, site: &mut Site) -> anyhow::Result<()> {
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
        if site.setup.has_service("registry") {
            consul(self.member, &format!("pass/{LOCK}"), "")?;
            let healthy = site.cluster.nodes[0].address("default");
            let passing = net::request(healthy, "GET /v1/health/state/passing?consistent", "")?;
            ensure!(passing.body.contains(LOCK), "a confirmed heartbeat has had no effect");
        }
        self.session.map_or(Ok(()), |session| outlive_timeout(site, session))
    }
}

fn consul(member: SocketAddr, verb: &str, body: &str) -> anyhow::Result<()> {
    let response = net::request(member, &format!("PUT /v1/agent/check/{verb}"), body)?;
    ensure!(response.status == 200, "{verb} of a TTL check: {}", response.body);
    Ok(())
}

/// The session was opened before the fault, so it ends within these pings unless they reach the leader.
fn outlive_timeout(site: &mut Site, mut session: Session) -> anyhow::Result<()> {
    for _ in 0..4 {
        session.ping().context("a ZooKeeper ping")?;
        pass(site, 5_000, 5_000)?;
    }
    session.ping().context("a ZooKeeper ping after the session's timeout")?;
    ensure!(ZNODES.latest(&mut session).is_err(), "a stalled member has served a ZooKeeper read");
    Ok(())
}

//! Patroni on Consul's API. The primary is killed, its session expires, the replica takes over, and DNS follows.

use anyhow::ensure;
use serde_json::json;

use super::node::{Installation, Node};
use super::wait_until;
use crate::registry::programs::await_port;
use crate::registry::servers::Server;

/// Returns the logs of both nodes.
pub(crate) fn fail_over(server: &Server) -> anyhow::Result<String> {
    let installation = Installation::new()?;
    let start = |name: &'static str, role: &str| {
        let store = json!({ "host": format!("127.0.0.1:{}", server.http), "dc": "east", "register_service": true, "service_check_interval": "1s" });
        let node = Node::start_on(
            &installation,
            name,
            ("consul", store),
            json!({ "ttl": 20, "loop_wait": 2, "retry_timeout": 9, "slots": { "pg2": { "type": "physical" } } }),
        )?;
        wait_until(&node, &format!("becomes the {role}"), || node.is(role))?;
        await_port(server, &format!("{role}.e2e"), node.sql("show port")?.parse()?)?;
        anyhow::Ok(node)
    };
    let old = start("pg1", "primary")?;
    old.sql("create table t as select 7 as n")?;
    // A primary would create the replica's slot only in its next loop. A replica that is copied sooner logs errors, whatever its store.
    wait_until(&old, "has the replica's slot", || {
        old.sql("select slot_name from pg_replication_slots").is_ok_and(|names| names == "pg2")
    })?;
    let new = start("pg2", "replica")?;
    let log = old.log();
    drop(old);
    wait_until(&new, "is promoted", || new.is("primary"))?;
    await_port(server, "primary.e2e", new.sql("show port")?.parse()?)?;
    ensure!(new.sql("select n from t")? == "7", "the row is lost");
    Ok(log + &new.log())
}

//! Finds the Sentinels that watch a server, by the channel on which they announce themselves.

use std::collections::BTreeSet;
use std::time::Duration;

use report::failure::Failure;
use tokio::time::{Instant, timeout_at};

use super::connection::{Connection, Reply};
use crate::assessment::{Assessment, Finding, excerpt};

const CHANNEL: &str = "__sentinel__:hello";
/// Each Sentinel announces itself every two seconds.
const LISTEN_MAX: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct Sentinels {
    count: u64,
    /// Of those that were heard.
    addresses: BTreeSet<String>,
    /// The name that their clients ask for.
    pub(super) master: Option<String>,
}

impl Sentinels {
    pub(super) async fn find(
        connection: &mut Connection,
        assessment: &mut Assessment,
    ) -> Result<Sentinels, Failure> {
        let reply = connection.call(&format!("PUBSUB NUMSUB {CHANNEL}")).await?;
        if let Some(why) = reply.refusal("PUBSUB NUMSUB") {
            assessment.not_seen_for_plan(format_args!("the Sentinels that may watch it: {why}"));
        }
        let mut found =
            Sentinels { count: reply.field(CHANNEL).count().unwrap_or(0), ..Sentinels::default() };
        if found.count == 0 {
            return Ok(found);
        }
        let mut subscriber = Connection::open(&connection.endpoint).await?;
        let is_subscribed =
            !matches!(subscriber.call(&format!("SUBSCRIBE {CHANNEL}")).await?, Reply::Error(_));
        let deadline = Instant::now() + LISTEN_MAX;
        while is_subscribed
            && (found.addresses.len() as u64) < found.count
            && let Ok(Ok(message)) = timeout_at(deadline, subscriber.read_message()).await
        {
            let hello = message.items().last().map(Reply::text).unwrap_or_default();
            if let [host, port, _run_id, _epoch, master, ..] = Vec::from_iter(hello.split(','))[..] {
                found.addresses.insert(excerpt(format!("{host}:{port}")));
                found.master = Some(excerpt(master));
            }
        }
        Ok(found)
    }

    pub(super) fn check(&self, keyspace: &str, assessment: &mut Assessment) {
        if self.count == 0 {
            return;
        }
        let master = self.master.as_deref().unwrap_or("NAME");
        let addresses = Vec::from_iter(self.addresses.iter().map(String::as_str)).join(", ");
        let addresses = if addresses.is_empty() { "unknown addresses" } else { &addresses };
        let detail = format!(
            "Sentinels at {addresses} watch the source, and undo a plain REPLICAOF; keep it current with `althing fallback set`"
        );
        assessment.warn(Finding::new("sentinel", master, detail));
        if master != keyspace {
            let detail = format!(
                "Sentinel's clients ask for the master {master}, and the members answer only for the keyspace's name"
            );
            assessment.warn(Finding::new("keyspace", keyspace, detail));
        }
    }
}

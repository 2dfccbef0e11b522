//! Passes the heartbeat of a TTL check on to the leader of `system`, for a member whose own replica is slow or has stalled.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use etcd_machine::Revision;
use registry_catalog::{Check, CheckKind, Key, Status, Stored};
use rpc::{Codec, Method};
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Host};
use sim_hooks::reached;
use types::NodeId;

use crate::backend::Backend;
use crate::handle::Registry;
use crate::state::{Transaction, catalog};

/// Answers whether the heartbeat is committed.
const HEARTBEAT: Method<Heartbeat, bool> = Method::new("registry.heartbeat", Codec::JSON, Codec::JSON);
const CALL_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A result for the check whose rights the member has checked on its own copy.
#[derive(Serialize, Deserialize)]
struct Heartbeat {
    key: Key,
    created: Revision,
    instance: String,
    status: Status,
    output: String,
}

pub(crate) fn serve(host: &Host, registry: Arc<Registry>) {
    host.keep_serving(host.rpc().serve(&HEARTBEAT, move |heartbeat: Heartbeat| {
        let registry = registry.clone();
        // A failed write may yet commit, so it is answered and not declined.
        async move { Ok(registry.update(|txn| heartbeat.plan(txn)).await.is_ok()) }
    }));
}

/// Whether another member leads, and has committed this result of `check`. `false` proves nothing.
pub(crate) async fn pass_on(
    registry: &Registry,
    check: &Stored<Check>,
    status: Status,
    output: &str,
) -> bool {
    let Backend::Member(host) = &registry.backend else { return false };
    let Ok(system) = host.system() else { return false };
    let other_leader = || system.leader().filter(|leader| *leader != host.member_id());
    if system.leader() == Some(host.member_id()) {
        // A leader whose disk hangs is about to hand over.
        timing::wait_until(CALL_TIMEOUT, POLL_INTERVAL, || other_leader().is_some()).await;
    }
    let Some(leader) = other_leader() else { return false };
    let heartbeat = Heartbeat {
        key: check.key(),
        created: check.create_revision,
        instance: check.instance.clone(),
        status,
        output: catalog::cut_output(output).to_owned(),
    };
    host.rpc().call(NodeId(leader), &HEARTBEAT, &heartbeat, CALL_TIMEOUT).await == Ok(true)
}

/// The outcome of a renewal's write, unless the leader confirms the renewal first, or after this member has failed to write.
pub(crate) async fn written_or_confirmed<T>(
    written: impl Future<Output = Result<T, ApiError>>,
    confirmed: impl Future<Output = Option<T>>,
) -> Result<T, ApiError> {
    let mut written = pin!(written);
    let mut confirmed = pin!(confirmed);
    tokio::select! {
        biased;
        outcome = &mut written => match outcome {
            Err(error) if error.status.is_server_error() => confirmed.await.ok_or(error),
            outcome => outcome,
        },
        answer = &mut confirmed => match answer {
            Some(answer) => {
                reached!("the leader confirms a renewal before this member's write ends");
                Ok(answer)
            }
            None => written.await,
        },
    }
}

impl Heartbeat {
    fn plan(&self, txn: &mut Transaction<'_>) -> Result<(), ApiError> {
        let check = txn.check(&self.key).filter(|check| {
            check.create_revision == self.created
                && check.instance == self.instance
                && matches!(check.kind, CheckKind::Ttl { .. })
        });
        let check = check.ok_or_else(|| catalog::unknown_check(&self.key.id))?;
        catalog::set_status(txn, check, self.status, &self.output);
        Ok(())
    }
}

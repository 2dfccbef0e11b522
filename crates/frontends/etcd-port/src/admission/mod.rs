//! Admission control for writes: quotas by prefix, and a fair share for each tenant.
//!
//! ```text
//!   write ──▶ prefix quota? ──full──▶ refused
//!                 │ room
//!                 └──▶ few in flight? ──yes──▶ proposed
//!                          │ no                  ▲ permit
//!                          └──▶ waits in its flow┘       (a flow: one user or address, one priority)
//! ```
//!
//! Not here: reads. Linearizable reads share one round of messages, and need no permit.

mod quotas;

use std::sync::Arc;
use std::time::Duration;

use etcd_machine::{Caller, Command, Need, needs_of};
use serving::admission::{Limiter, Permit, Prefixes, Priority, Tenant};
use tonic::Status;

use crate::call::Call;
use crate::config::ServerConfig;
use crate::errors;

pub(crate) use quotas::count;

/// See the module's description.
#[derive(Debug)]
pub(crate) struct Admission {
    priorities: Prefixes<Priority>,
    pub(crate) limiter: Arc<Limiter>,
}

/// A write of so many bytes counts as one more.
const BYTES_PER_COST: u64 = 4096;

impl Admission {
    pub(crate) fn new(config: &ServerConfig) -> Admission {
        Admission { priorities: config.prefix_priorities.clone(), limiter: Arc::default() }
    }

    /// Waits until a command may be proposed, for `timeout` at most. It counts as in flight until the permit is dropped.
    ///
    /// # Errors
    /// `ResourceExhausted`: its prefix is full, or too many wait.
    pub(crate) async fn admit(
        &self,
        store: &etcd_store::Handle,
        call: &Call,
        command: &Command,
        timeout: Duration,
    ) -> Result<Permit, Status> {
        if let Some(prefix) = store.full_prefix(command).map_err(errors::of_read)? {
            return Err(errors::prefix_full(&prefix));
        }
        let cost = 1 + call.message_bytes as u64 / BYTES_PER_COST;
        let flow = || (tenant(call), self.priority(command));
        let permit = self.limiter.acquire(cost, flow, timeout).await;
        permit.ok_or_else(|| errors::TOO_MANY_REQUESTS.into())
    }

    /// A command that touches several prefixes waits as long as the least of them.
    fn priority(&self, command: &Command) -> Priority {
        match command {
            Command::Put(_) | Command::DeleteRange(_) | Command::Txn(_) => {
                let needs = needs_of(command);
                let written = needs.iter().filter_map(|need| match need {
                    Need::Write(key, _) => Some(*key),
                    _ => None,
                });
                let priorities = written.map(|key| self.priorities.of(key).copied().unwrap_or_default());
                priorities.min().unwrap_or_default()
            }
            Command::Import(_) => Priority::Low,
            // What keeps clients alive, or is needed to help them.
            Command::Compact { .. }
            | Command::LeaseGrant { .. }
            | Command::LeasedTxn(_)
            | Command::LeaseRevoke { .. }
            | Command::LeaseExpire { .. }
            | Command::LeaseCheckpoint { .. }
            | Command::PublishMember(_)
            | Command::Auth(_)
            | Command::Cluster(_)
            | Command::Branch(_)
            | Command::Alarm { .. } => Priority::High,
        }
    }
}

fn tenant(call: &Call) -> Tenant {
    match &call.caller {
        Caller::Server if call.peer.is_none() => Tenant::Server,
        Caller::User { name, .. } => Tenant::User(name.clone()),
        Caller::Nobody | Caller::Server => Tenant::Address(call.peer.map(|peer| peer.ip())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use etcd_machine::{DeleteRangeRequest, PutRequest, RequestOp, TxnRequest};

    #[test]
    fn a_transaction_waits_as_long_as_its_least_prefix_and_leases_wait_least() {
        let priorities = Prefixes::parse("/low/=low,/high/=high", |text| text.parse().ok()).unwrap();
        let config = ServerConfig { prefix_priorities: priorities, ..ServerConfig::default() };
        let admission = Admission::new(&config);
        let key = Bytes::from_static;
        let put = |at| PutRequest { key: key(at), ..PutRequest::default() };
        let txn = |ops| Command::Txn(TxnRequest { success: ops, ..TxnRequest::default() });
        let delete = DeleteRangeRequest { key: key(b"/high/a"), ..DeleteRangeRequest::default() };
        for (command, priority) in [
            (Command::Put(put(b"/high/a")), Priority::High),
            (Command::Put(put(b"/else")), Priority::Normal),
            (txn(vec![RequestOp::Put(put(b"/high/a")), RequestOp::Put(put(b"/low/a"))]), Priority::Low),
            (Command::DeleteRange(delete), Priority::High),
            (txn(vec![]), Priority::Normal),
            (Command::LeaseGrant { id: 1, ttl_seconds: 1 }, Priority::High),
        ] {
            assert_eq!(admission.priority(&command), priority, "{command:?}");
        }
    }
}

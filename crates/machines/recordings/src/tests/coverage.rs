//! Every command that can be in a log is recorded, and will be at the next release.
//!
//! A new variant of a command fails to compile here, and a new Redis command fails the tests. Add it to a scenario, and to `UNRELEASED`.

use std::collections::BTreeSet;

use bytes::Bytes;
use etcd_machine::{AuthChange, BranchCommand, ClusterChange};
use redis_machine::memcached::{Action, Status};
use redis_machine::reshard::Step;
use redis_machine::{Request, Route};
use state_machine::StateMachine;
use types::{Batch, Reader, Wire};
use zookeeper_machine::protocol::{Operation, Write};

use super::recordings;
use crate::file::Recording;
use crate::players::{Kv, Player, Redis, Znodes, apply};
use crate::scenarios::{self, Scenario};

/// The commands that no release has. Each must be behind a `Feature`. Empty this when a release is recorded.
const UNRELEASED: &[&str] = &[];

/// The applier's own command, which a repair gives to the machines that have counters.
const FORK: &str = "fork";

#[test]
fn every_kv_command_is_recorded() {
    assert_covered::<Kv>(&scenarios::kv::all());
}

#[test]
fn every_redis_command_is_recorded() {
    assert_covered::<Redis>(&scenarios::redis::all());
}

#[test]
fn every_znodes_command_is_recorded() {
    assert_covered::<Znodes>(&scenarios::znodes::all());
}

fn assert_covered<P: Commands>(next_release: &[Scenario]) {
    assert_eq!(missing::<P>(next_release), [""; 0], "no scenario runs these commands with success");
    let released: Vec<_> = recordings::<P>().iter().map(Recording::scenario).collect();
    let mut missing = missing::<P>(&released);
    missing.retain(|name| !UNRELEASED.contains(name));
    assert_eq!(missing, [""; 0], "no release has recorded these commands");
}

fn missing<P: Commands>(scenarios: &[Scenario]) -> Vec<&'static str> {
    let mut missing = BTreeSet::from_iter(P::all());
    for scenario in scenarios {
        let mut applier = P::empty();
        for payload in &scenario.entries {
            let output = apply(&mut applier, payload).unwrap();
            let batch = Batch::from_bytes(payload.clone()).unwrap_or_default();
            if batch.commands.iter().any(|command| command.body.starts_with(b"\xfffork")) {
                missing.remove(FORK);
            }
            for (command, reply) in batch.commands.into_iter().zip(&output.replies) {
                let names = Wire::from_bytes(command.body).map(|command| P::names(&command, reply));
                missing.retain(|name| !names.as_ref().is_ok_and(|names| names.contains(name)));
            }
        }
    }
    missing.into_iter().collect()
}

/// Names a machine's commands.
trait Commands: Player {
    fn all() -> Vec<&'static str>;

    /// What `command` consists of; nothing if `reply` shows that it was refused.
    fn names(
        command: &<Self::Machine as StateMachine>::Command,
        reply: &<Self::Machine as StateMachine>::Reply,
    ) -> Vec<&'static str>;
}

/// Defines a function that names a value by an exhaustive match, and the list of all those names.
macro_rules! variants {
    ($name:ident, $all:ident, $type:ty: $($pattern:pat),+ $(,)?) => {
        const $all: &[&str] = &[$(stringify!($pattern)),+];

        fn $name(value: &$type) -> &'static str {
            match value {
                $($pattern => stringify!($pattern)),+
            }
        }
    };
}

variants! { kv_name, KV, etcd_machine::Command:
    etcd_machine::Command::Put(_),
    etcd_machine::Command::DeleteRange(_),
    etcd_machine::Command::Txn(_),
    etcd_machine::Command::Compact { .. },
    etcd_machine::Command::LeaseGrant { .. },
    etcd_machine::Command::LeaseRevoke { .. },
    etcd_machine::Command::LeaseExpire { .. },
    etcd_machine::Command::LeaseCheckpoint { .. },
    etcd_machine::Command::PublishMember(_),
    etcd_machine::Command::Import(_),
    etcd_machine::Command::Alarm { .. },
    etcd_machine::Command::Auth(AuthChange::Enable { .. }),
    etcd_machine::Command::Auth(AuthChange::Disable),
    etcd_machine::Command::Auth(AuthChange::UserAdd { .. }),
    etcd_machine::Command::Auth(AuthChange::UserDelete { .. }),
    etcd_machine::Command::Auth(AuthChange::UserChangePassword { .. }),
    etcd_machine::Command::Auth(AuthChange::Credential { .. }),
    etcd_machine::Command::Auth(AuthChange::Scoped { .. }),
    etcd_machine::Command::Auth(AuthChange::Acl(_)),
    etcd_machine::Command::Auth(AuthChange::UserGrantRole { .. }),
    etcd_machine::Command::Auth(AuthChange::UserRevokeRole { .. }),
    etcd_machine::Command::Auth(AuthChange::RoleAdd { .. }),
    etcd_machine::Command::Auth(AuthChange::RoleDelete { .. }),
    etcd_machine::Command::Auth(AuthChange::RoleGrantPermission { .. }),
    etcd_machine::Command::Auth(AuthChange::RoleRevokePermission { .. }),
    etcd_machine::Command::Cluster(ClusterChange::SetCatalog { .. }),
    etcd_machine::Command::Cluster(ClusterChange::SetCatalogRows { .. }),
    etcd_machine::Command::Cluster(ClusterChange::SetRecord { .. }),
    etcd_machine::Command::Cluster(ClusterChange::CopyAuth(_)),
    etcd_machine::Command::Branch(BranchCommand::Prepare(_)),
    etcd_machine::Command::Branch(BranchCommand::Finish { .. }),
    etcd_machine::Command::Branch(BranchCommand::Forget(_)),
    etcd_machine::Command::Branch(BranchCommand::Commit(_)),
    etcd_machine::Command::LeasedTxn(_),
}

impl Commands for Kv {
    fn all() -> Vec<&'static str> {
        [KV, &[FORK]].concat()
    }

    fn names(proposal: &etcd_machine::Proposal, reply: &etcd_machine::Reply) -> Vec<&'static str> {
        reply.result.iter().map(|_| kv_name(&proposal.command)).collect()
    }
}

variants! { request_name, REQUESTS, Request:
    Request::Batch(_),
    Request::Unblock(_),
    Request::Disconnect(_),
    Request::KeepAlive(_),
    Request::Touch(_),
    Request::Tick,
    Request::Follow { .. },
    Request::Mark(_),
    Request::Fallback(_),
    Request::Script(_),
    Request::Part(_),
    Request::Assembled(_),
    Request::Memcached(_),
    Request::Import { .. },
    Request::Reshard(Step::Inspect),
    Request::Reshard(Step::Seed(_)),
    Request::Reshard(Step::Assign { .. }),
    Request::Reshard(Step::Freeze { .. }),
    Request::Reshard(Step::Load(_)),
    Request::Reshard(Step::Surrender(_)),
    Request::Reshard(Step::Release(_)),
    Request::Reshard(Step::Activate { .. }),
    Request::Reshard(Step::Share(_)),
}

variants! { action_name, ACTIONS, Action:
    Action::Get(_),
    Action::Store(_),
    Action::Delete(_),
    Action::Count(_),
    Action::Flush(_),
    Action::LimitMemory(_),
    Action::Join(..),
}

impl Commands for Redis {
    fn all() -> Vec<&'static str> {
        let logged = redis_machine::table().specs().iter().filter(|spec| spec.route() == Route::Log);
        REQUESTS.iter().chain(ACTIONS).copied().chain(logged.map(|spec| spec.name)).collect()
    }

    fn names(request: &Request, outcome: &redis_machine::Outcome) -> Vec<&'static str> {
        let mut names = vec![request_name(request)];
        match request {
            Request::Batch(batch) if outcome.refusal.is_none() && !outcome.replies.starts_with(b"-") => {
                let mut first = Vec::new();
                batch.commands.cursor().read(&mut first);
                names.extend(redis_machine::table().resolve(&first).map(|spec| spec.name));
            }
            Request::Memcached(batch) => {
                let operations = batch.operations.iter().zip(&outcome.memcached);
                let done = operations.filter(|(_, reply)| reply.status == Status::Done);
                names.extend(done.map(|(operation, _)| action_name(&operation.action)));
            }
            Request::Import { .. } if !outcome.replies.is_empty() => names.clear(),
            _ => {}
        }
        names
    }
}

variants! { znodes_name, ZNODES, zookeeper_machine::Command:
    zookeeper_machine::Command::Connect(_),
    zookeeper_machine::Command::Batch(_),
    zookeeper_machine::Command::Expire(_),
    zookeeper_machine::Command::Sweep { .. },
    zookeeper_machine::Command::SweepUnused { .. },
    zookeeper_machine::Command::Import(_),
}

variants! { write_name, WRITES, Write<'_>:
    Write::Single(Operation::Create(_)),
    Write::Single(Operation::Delete { .. }),
    Write::Single(Operation::SetData { .. }),
    Write::Multi(_) | Write::Single(Operation::Check { .. }),
    Write::SetAcl { .. },
    Write::Reconfig,
    Write::CloseSession,
}

impl Commands for Znodes {
    fn all() -> Vec<&'static str> {
        [ZNODES, WRITES, &[FORK]].concat()
    }

    /// The refusal of a write goes to its connection, and is not seen here.
    fn names(
        command: &zookeeper_machine::Command,
        reply: &Result<(), zookeeper_machine::ImportError>,
    ) -> Vec<&'static str> {
        let mut names: Vec<_> = reply.iter().map(|()| znodes_name(command)).collect();
        if let zookeeper_machine::Command::Batch(batch) = command {
            for packet in packets(batch) {
                if let Ok((_, zookeeper_machine::protocol::Request::Write(write))) =
                    zookeeper_machine::protocol::Request::decode(&packet)
                {
                    names.push(write_name(&write));
                }
            }
        }
        names
    }
}

/// They follow the claim, the credentials and the quota.
fn packets(batch: &zookeeper_machine::Batch) -> Vec<Bytes> {
    let input = &mut Reader::new(batch.to_bytes());
    zookeeper_machine::Claim::decode(input).unwrap();
    zookeeper_machine::Credentials::decode(input).unwrap();
    u64::decode(input).unwrap();
    Vec::decode(input).unwrap()
}

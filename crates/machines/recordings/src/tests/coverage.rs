//! Every command that can be in a log is recorded, and will be at the next release.
//!
//! A new variant of a command fails to compile here, and a new Redis command fails the tests. Add it to a scenario, and to `UNRELEASED`.

use std::collections::BTreeSet;

use bytes::Bytes;
use kv::{AuthChange, BranchCommand, ClusterChange};
use redis::memcached::{Action, Status};
use redis::reshard::Step;
use redis::{Request, Route};
use state_machine::StateMachine;
use types::{Batch, Reader, Wire};
use znodes::protocol::{Operation, Write};

use super::recordings;
use crate::file::Recording;
use crate::players::{Kv, Player, Redis, Znodes, apply};
use crate::scenarios::{self, Scenario};

/// The commands that no release has. Each must be behind a `Feature`. Empty this when a release is recorded.
const UNRELEASED: &[&str] = &[
    "kv::Command::Auth(AuthChange::Acl(_))",
    "kv::Command::Cluster(ClusterChange::SetRecord { .. })",
    "Request::Mark(_)",
];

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

variants! { kv_name, KV, kv::Command:
    kv::Command::Put(_),
    kv::Command::DeleteRange(_),
    kv::Command::Txn(_),
    kv::Command::Compact { .. },
    kv::Command::LeaseGrant { .. },
    kv::Command::LeaseRevoke { .. },
    kv::Command::LeaseExpire { .. },
    kv::Command::LeaseCheckpoint { .. },
    kv::Command::PublishMember(_),
    kv::Command::Import(_),
    kv::Command::Alarm { .. },
    kv::Command::Auth(AuthChange::Enable { .. }),
    kv::Command::Auth(AuthChange::Disable),
    kv::Command::Auth(AuthChange::UserAdd { .. }),
    kv::Command::Auth(AuthChange::UserDelete { .. }),
    kv::Command::Auth(AuthChange::UserChangePassword { .. }),
    kv::Command::Auth(AuthChange::Credential { .. }),
    kv::Command::Auth(AuthChange::Scoped { .. }),
    kv::Command::Auth(AuthChange::Acl(_)),
    kv::Command::Auth(AuthChange::UserGrantRole { .. }),
    kv::Command::Auth(AuthChange::UserRevokeRole { .. }),
    kv::Command::Auth(AuthChange::RoleAdd { .. }),
    kv::Command::Auth(AuthChange::RoleDelete { .. }),
    kv::Command::Auth(AuthChange::RoleGrantPermission { .. }),
    kv::Command::Auth(AuthChange::RoleRevokePermission { .. }),
    kv::Command::Cluster(ClusterChange::SetCatalog { .. }),
    kv::Command::Cluster(ClusterChange::SetCatalogRows { .. }),
    kv::Command::Cluster(ClusterChange::SetRecord { .. }),
    kv::Command::Cluster(ClusterChange::CopyAuth(_)),
    kv::Command::Branch(BranchCommand::Prepare(_)),
    kv::Command::Branch(BranchCommand::Finish { .. }),
    kv::Command::Branch(BranchCommand::Forget(_)),
}

impl Commands for Kv {
    fn all() -> Vec<&'static str> {
        KV.to_vec()
    }

    fn names(proposal: &kv::Proposal, reply: &kv::Reply) -> Vec<&'static str> {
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
    Request::Script(_),
    Request::Memcached(_),
    Request::Import { .. },
    Request::Reshard(Step::Inspect),
    Request::Reshard(Step::Seed(_)),
    Request::Reshard(Step::Assign { .. }),
    Request::Reshard(Step::Freeze { .. }),
    Request::Reshard(Step::Load(_)),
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
        let logged = redis::table().specs().iter().filter(|spec| spec.route() == Route::Log);
        REQUESTS.iter().chain(ACTIONS).copied().chain(logged.map(|spec| spec.name)).collect()
    }

    fn names(request: &Request, outcome: &redis::Outcome) -> Vec<&'static str> {
        let mut names = vec![request_name(request)];
        match request {
            Request::Batch(batch) if outcome.refusal.is_none() && !outcome.replies.starts_with(b"-") => {
                let mut first = Vec::new();
                batch.commands.cursor().read(&mut first);
                names.extend(redis::table().resolve(&first).map(|spec| spec.name));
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

variants! { znodes_name, ZNODES, znodes::Command:
    znodes::Command::Connect(_),
    znodes::Command::Batch(_),
    znodes::Command::Expire(_),
    znodes::Command::Sweep { .. },
    znodes::Command::Import(_),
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
        [ZNODES, WRITES].concat()
    }

    /// The refusal of a write goes to its connection, and is not seen here.
    fn names(command: &znodes::Command, reply: &Result<(), znodes::ImportError>) -> Vec<&'static str> {
        let mut names: Vec<_> = reply.iter().map(|()| znodes_name(command)).collect();
        if let znodes::Command::Batch(batch) = command {
            for packet in packets(batch) {
                if let Ok((_, znodes::protocol::Request::Write(write))) =
                    znodes::protocol::Request::decode(&packet)
                {
                    names.push(write_name(&write));
                }
            }
        }
        names
    }
}

/// They follow the claim, the credentials and the quota.
fn packets(batch: &znodes::Batch) -> Vec<Bytes> {
    let input = &mut Reader::new(batch.to_bytes());
    znodes::Claim::decode(input).unwrap();
    znodes::Credentials::decode(input).unwrap();
    u64::decode(input).unwrap();
    Vec::decode(input).unwrap()
}

//! What clients and watchers of the etcd machine see.

use etcd_machine::{
    BranchState, DeleteRangeResponse, Event, EventKind, KeyValue, Machine, PutResponse, Reply, Response,
    ResponseOp, TxnResponse,
};
use state_machine::{Applier, Output};
use storage::MemEngine;

use super::{Player, list, text};

pub struct Kv;

impl Player for Kv {
    type Machine = Machine;

    const FILE: &'static str = "kv.gz";

    fn empty() -> Applier<Self::Machine> {
        Machine::open(MemEngine::default()).expect("an empty engine opens")
    }

    fn new(_: &Self::Machine) -> Kv {
        Kv
    }

    fn describe(&mut self, output: &Output<Self::Machine>) -> Vec<String> {
        let events = output.changes.events.iter();
        let events = events.map(|at| format!("events {} {}", at.revision, list(&at.events, event)));
        output.replies.iter().map(reply).chain(events).collect()
    }
}

fn reply(Reply { result, revision }: &Reply) -> String {
    match result {
        Ok(done) => format!("{revision} {}", response(done)),
        Err(error) => format!("{revision} error: {error}"),
    }
}

fn response(response: &Response) -> String {
    match response {
        Response::Put(response) => put(response),
        Response::DeleteRange(response) => delete(response),
        Response::Txn(response) => txn(response),
        Response::LeaseGrant { id, ttl_seconds } => format!("lease {id} {ttl_seconds}"),
        Response::Alarm { was_raised: flag } | Response::Cluster { is_changed: flag } => flag.to_string(),
        Response::Branch(BranchState::Prepared) => "prepared".to_owned(),
        Response::Branch(BranchState::Committed) => "committed".to_owned(),
        Response::Branch(BranchState::RolledBack) => "rolled back".to_owned(),
        Response::Branch(BranchState::Unknown) => "unknown".to_owned(),
        Response::Branch(BranchState::StaleRead(key)) => format!("stale {}", text(key)),
        Response::Branch(BranchState::Fenced) => "fenced".to_owned(),
        Response::Compact
        | Response::LeaseRevoke
        | Response::LeaseExpire
        | Response::LeaseCheckpoint
        | Response::PublishMember
        | Response::Auth
        | Response::Import => "ok".to_owned(),
    }
}

fn put(response: &PutResponse) -> String {
    format!("put {}", list(&response.prev_kv, pair))
}

fn delete(response: &DeleteRangeResponse) -> String {
    format!("deleted {} {}", response.deleted, list(&response.prev_kvs, pair))
}

fn txn(response: &TxnResponse) -> String {
    let operation = |operation: &ResponseOp| match operation {
        ResponseOp::Range(revision, range) => {
            format!("{revision} range {} {} {}", range.count, range.more, list(&range.kvs, pair))
        }
        ResponseOp::Put(revision, response) => format!("{revision} {}", put(response)),
        ResponseOp::DeleteRange(revision, response) => format!("{revision} {}", delete(response)),
        ResponseOp::Txn(response) => txn(response),
    };
    format!("txn {} {}", response.succeeded, list(&response.responses, operation))
}

fn event(event: &Event) -> String {
    let kind = match event.kind {
        EventKind::Put => "put",
        EventKind::Delete => "delete",
    };
    format!("{kind} {} {}", pair(&event.kv), list(&event.prev_kv, pair))
}

fn pair(KeyValue { key, create_revision, mod_revision, version, value, lease }: &KeyValue) -> String {
    format!("{}={} {create_revision} {mod_revision} {version} {lease}", text(key), text(value))
}

//! What Redis and memcached clients see.

use redis_machine::memcached::{self, Item, Status};
use redis_machine::{ClientId, EventKind, Machine, Outcome, Refusal};
use state_machine::{Applier, Header, Output};
use types::Wire;

use super::{Player, list, text};

pub struct Redis;

impl Player for Redis {
    type Machine = Machine;

    const FILE: &'static str = "redis.gz";

    fn empty() -> Applier<Machine> {
        Applier::new(Machine::default(), Header::default())
    }

    fn new(_: &Machine) -> Redis {
        Redis
    }

    fn describe(&mut self, output: &Output<Machine>) -> Vec<String> {
        output.replies.iter().map(outcome).chain(output.changes.iter().map(|it| event(&it.kind))).collect()
    }
}

fn outcome(outcome: &Outcome) -> String {
    let refusal = outcome.refusal.map(|refusal| match refusal {
        Refusal::NotOwned => "not owned".to_owned(),
        Refusal::Frozen => "frozen".to_owned(),
        Refusal::Outdated => "outdated".to_owned(),
        Refusal::Held => "held".to_owned(),
        Refusal::LongScript(id) => format!("long script {id}"),
    });
    let blocked = outcome.blocked_ms.map(|timeout| format!("blocked {timeout}"));
    let parts = [text(&outcome.replies)].into_iter().chain(refusal).chain(blocked);
    parts.chain(outcome.memcached.iter().map(memcached_reply)).collect::<Vec<_>>().join(" ")
}

fn memcached_reply(reply: &memcached::Reply) -> String {
    let status = match reply.status {
        Status::Done => "done",
        Status::NotFound => "not found",
        Status::Exists => "exists",
        Status::NotStored => "not stored",
        Status::NotNumeric => "not numeric",
        Status::OutOfMemory => "out of memory",
        Status::Denied => "denied",
    };
    let Item { value, size, flags, cas, ttl_seconds, idle_seconds, .. } = &reply.item;
    let Item { was_fetched, is_stale, has_won, is_claimed, .. } = reply.item;
    let marks = list([was_fetched, is_stale, has_won, is_claimed], |mark| u8::from(mark).to_string());
    let ttl = list(ttl_seconds, i64::to_string);
    format!("({status} {} {size} {flags} {cas} {ttl} {idle_seconds} {marks})", text(value))
}

fn event(event: &EventKind) -> String {
    match event {
        EventKind::Message { clients, parts } => {
            format!("message {} {}", list(clients, client), list(parts, |part| text(part)))
        }
        EventKind::Served(to, reply) => format!("served {} {}", client(to), text(reply)),
        EventKind::Offered(origin) => format!("offered {}", origin.member),
        EventKind::Requeue(to) => format!("requeue {}", client(to)),
        EventKind::Moved(to, command) => format!("moved {} {}", client(to), text(&command.to_bytes())),
        EventKind::Dropped(to) => format!("dropped {}", client(to)),
        EventKind::Changed(key, by) => format!("changed {} {}", text(key), list(by, client)),
        EventKind::Flushed => "flushed".to_owned(),
    }
}

fn client(client: &ClientId) -> String {
    format!("{}.{}", client.origin.member, client.number)
}

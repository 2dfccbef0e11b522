//! The conditions of this member's replica: why it counts for no quorum, and whether a broken invariant has stopped it.

use eventual_store::{Status, Store};
use serving::health::Condition;

pub(crate) fn of(store: &Store, status: &Status) -> Option<Condition> {
    let condition = match status.core.is_rolled_back {
        true => rolled_back(store),
        false if status.core.partitions_joining > 0 => joining(status),
        false => return None,
    };
    Some(condition.in_keyspace(store.name()))
}

pub(crate) fn invariant_broken(store: &Store) -> Option<Condition> {
    let record = store.invariant_record()?;
    Some(
        Condition::warning("invariant_broken", record.cause(store.name()), record.advice())
            .in_keyspace(store.name()),
    )
}

fn rolled_back(store: &Store) -> Condition {
    let id = store.directory().file_name().unwrap_or_default().display();
    Condition::critical(
        "replica_rolled_back",
        format!("its replica has stopped, because eventual/{id} in its data directory is an old copy"),
        "stop the member, move that directory away, and start the member: it then copies the keys from the others",
    )
}

fn joining(status: &Status) -> Condition {
    let awaited = || status.members.iter().filter(|member| member.is_awaited);
    let names = awaited().map(|member| member.name.as_str()).collect::<Vec<_>>().join(", ");
    let cause = format!("its replica is joining, and has yet to copy the keys of {names}");
    let advice = match awaited().find(|member| !member.is_alive) {
        Some(down) => format!("start {}; if it is lost, remove it", down.name),
        None => "wait before you stop or remove another member".to_owned(),
    };
    Condition::warning("replica_joining", cause, advice)
}

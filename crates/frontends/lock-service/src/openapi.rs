//! The OpenAPI operations of the lock service.

use serving::routes::{Operation, Schema};

use crate::api::{Acquire, Break, Broken, Listing, Release, Released, Renew, Standing};

const LOST: &str = "`lost`: the lock was released or broken, or its lease expired.";

pub(crate) fn list() -> Operation {
    operation("listLocks", "List up to 1,000 locks that the caller may read")
        .query("name", Schema::STRING, "Only this lock.")
        .query("prefix", Schema::STRING, "Only locks whose names start with this.")
        .response(200, "The locks that are held.", Schema::of::<Listing>())
}

pub(crate) fn acquire() -> Operation {
    with_standing("acquireLock", "Acquire a lock, or join its queue")
        .body(Schema::of::<Acquire>())
        .error(409, "Not granted: `busy`, `timed_out`, `deadlock` or `conflict`.")
}

pub(crate) fn wait() -> Operation {
    with_standing("waitForLock", "Renew, then wait up to 5 seconds for the grant or for another place")
        .body(Schema::of::<Renew>())
}

pub(crate) fn renew() -> Operation {
    with_standing("renewLock", "Renew the lease of a holder or a waiter").body(Schema::of::<Renew>())
}

pub(crate) fn release() -> Operation {
    operation("releaseLock", "Undo one acquire, or leave the queue")
        .body(Schema::of::<Release>())
        .response(200, "Released.", Schema::of::<Released>())
        .error(410, LOST)
}

pub(crate) fn break_lock() -> Operation {
    operation("breakLock", "Remove the holders of a lock, or one entry").body(Schema::of::<Break>()).response(
        200,
        "Who was removed.",
        Schema::of::<Broken>(),
    )
}

fn with_standing(id: &'static str, summary: &'static str) -> Operation {
    operation(id, summary)
        .response(200, "The caller holds the lock.", Schema::of::<Standing>())
        .response(202, "The caller waits, and does not hold the lock.", Schema::of::<Standing>())
        .error(410, LOST)
}

fn operation(id: &'static str, summary: &'static str) -> Operation {
    let keyspace = Schema::literal(r#"{"type": "string", "default": "default"}"#, &[]);
    Operation::new("locks", id, summary).query("keyspace", keyspace, "The etcd keyspace that holds the lock.")
}

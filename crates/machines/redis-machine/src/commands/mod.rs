//! The commands, and the one table of them.

mod bitfield;
mod bitmap;
mod compare;
mod dump;
mod front_end;
mod function;
mod geo;
mod hash;
mod hash_expiry;
mod hyperloglog;
mod keys;
mod lcs;
mod list;
mod object;
mod pop;
mod program;
mod pubsub;
mod scan;
mod script;
mod server;
mod set;
mod sort;
mod sorted_set;
mod stream;
mod string;

use std::sync::LazyLock;

use state_machine::{Feature, Version};

pub(crate) use self::bitmap::{bit, parse_offset, set_bit};
pub(crate) use self::function::stats as function_stats;
pub(crate) use self::program::{Callable, admit_from_script};
pub(crate) use self::script::{remember_evaluated, replicated_info};
pub(crate) use self::server::flush_database;
use crate::spec::{Spec, Table};

/// The commands of Redis 7.0, by group.
const BASE: &[(&str, &[Spec])] = &[
    ("string", string::COMMANDS),
    ("string", lcs::COMMANDS),
    ("bitmap", bitmap::COMMANDS),
    ("bitmap", bitfield::COMMANDS),
    ("hyperloglog", hyperloglog::COMMANDS),
    ("list", list::COMMANDS),
    ("hash", hash::COMMANDS),
    ("set", set::COMMANDS),
    ("sorted-set", sorted_set::members::COMMANDS),
    ("sorted-set", sorted_set::range::COMMANDS),
    ("sorted-set", sorted_set::combine::COMMANDS),
    ("geo", geo::COMMANDS),
    ("stream", stream::entries::COMMANDS),
    ("stream", stream::read::COMMANDS),
    ("stream", stream::groups::COMMANDS),
    ("stream", stream::pending::COMMANDS),
    ("stream", stream::info::COMMANDS),
    ("generic", keys::COMMANDS),
    ("generic", object::COMMANDS),
    ("generic", sort::COMMANDS),
    ("generic", dump::COMMANDS),
    ("pubsub", pubsub::COMMANDS),
    ("scripting", script::COMMANDS),
    ("scripting", function::COMMANDS),
    ("transactions", server::TRANSACTIONS),
    ("connection", server::CONNECTION),
    ("connection", front_end::CONNECTION),
    ("server", server::SERVER),
    ("server", front_end::SERVER),
    ("cluster", front_end::CLUSTER),
    ("sentinel", front_end::SENTINEL),
];

/// What `Feature::CurrentRedisCommands` adds or replaces.
const CURRENT: &[(&str, &[Spec])] = &[
    ("string", string::CURRENT),
    ("string", compare::CURRENT),
    ("hash", hash_expiry::CURRENT),
    ("sorted-set", sorted_set::members::CURRENT),
    ("stream", stream::references::CURRENT),
    ("connection", front_end::CURRENT_CONNECTION),
    ("server", front_end::CURRENT_SERVER),
];

/// What `Feature::Redis74` adds.
const REDIS_7_4: &[(&str, &[Spec])] =
    &[("connection", front_end::CONNECTION_7_4), ("server", front_end::SERVER_7_4)];

/// What `Feature::RedisFollowers` adds.
const FOLLOWERS: &[(&str, &[Spec])] = &[("server", front_end::FOLLOWERS)];

/// What only front-ends know. No log entry or script can call these, so they belong to no version.
const UNLOGGED: &[(&str, &[Spec])] = &[
    ("server", front_end::UNLOGGED_SERVER),
    ("cluster", front_end::UNLOGGED_CLUSTER),
    ("sentinel", front_end::UNLOGGED_SENTINEL),
];

static BASE_TABLE: LazyLock<Table> = LazyLock::new(|| Table::new(BASE));
static VERSION_2_TABLE: LazyLock<Table> = LazyLock::new(|| Table::new(&[BASE, CURRENT].concat()));
static REDIS_7_4_TABLE: LazyLock<Table> = LazyLock::new(|| Table::new(&[BASE, CURRENT, REDIS_7_4].concat()));
static FOLLOWERS_TABLE: LazyLock<Table> =
    LazyLock::new(|| Table::new(&[BASE, CURRENT, REDIS_7_4, FOLLOWERS].concat()));
static TABLE: LazyLock<Table> =
    LazyLock::new(|| Table::new(&[BASE, CURRENT, REDIS_7_4, FOLLOWERS, UNLOGGED].concat()));

/// The commands that a group has in `version`.
pub(crate) fn table_of(version: Version) -> &'static Table {
    if version.has(Feature::RedisFollowers) {
        &FOLLOWERS_TABLE
    } else if version.has(Feature::Redis74) {
        &REDIS_7_4_TABLE
    } else if version.has(Feature::CurrentRedisCommands) {
        &VERSION_2_TABLE
    } else {
        &BASE_TABLE
    }
}

/// All commands.
#[inline]
pub fn table() -> &'static Table {
    &TABLE
}

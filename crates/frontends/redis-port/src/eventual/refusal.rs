//! Why a command is refused, in the words that Redis clients know where there are any.

use anti_entropy::{RequestError, UpdateError};
use eventual_store::OpenError;
use redis_machine::{Error, Spec};

pub(super) const WRONG_TYPE: Error =
    Error::fixed("WRONGTYPE Operation against a key holding the wrong kind of value");

pub(super) const NO_TRANSACTIONS: &str = "a transaction needs consensus, which an eventual keyspace does not have: nothing from MULTI to EXEC is run";

/// What keeps a command from running here.
#[derive(Clone, Copy)]
pub(super) enum Obstacle {
    /// Its result depends on there being no concurrent write.
    Condition,
    /// It promises to change several keys, or to run several commands, as one.
    Atomicity,
    /// It needs one order of all writes to a key.
    Order,
    /// It could work without consensus, and is not offered.
    Unsupported,
}

impl Obstacle {
    /// The refusal of `what`, which is a command or a command with an option.
    pub(super) fn refuse(self, what: &str) -> Error {
        let why = match self {
            Obstacle::Condition => "depends on the key's latest value",
            Obstacle::Atomicity => "acts on several keys or commands as one",
            Obstacle::Order => "depends on one order of all writes",
            Obstacle::Unsupported => {
                return Error::new(format_args!("'{what}' is not supported in an eventual keyspace"));
            }
        };
        Error::new(format_args!(
            "'{what}' {why}, and so needs consensus, which an eventual keyspace does not have; use --model redis"
        ))
    }
}

/// The refusal of a command that no handler knows.
pub(super) fn of_command(spec: &Spec) -> Error {
    let obstacle = match (spec.name, spec.group) {
        (
            "setnx" | "msetnx" | "hsetnx" | "getset" | "getdel" | "getex" | "spop" | "renamenx" | "watch"
            | "unwatch",
            _,
        ) => Obstacle::Condition,
        ("append" | "setrange" | "setbit" | "bitfield" | "incrbyfloat" | "hincrbyfloat", _) => {
            Obstacle::Order
        }
        ("mset" | "rename" | "copy" | "move" | "smove" | "flushdb" | "flushall" | "swapdb", _)
        | ("sinterstore" | "sunionstore" | "sdiffstore" | "bitop", _)
        | (_, "transactions" | "scripting") => Obstacle::Atomicity,
        (_, "list" | "stream") => Obstacle::Order,
        _ => Obstacle::Unsupported,
    };
    obstacle.refuse(spec.name)
}

pub(super) fn of_open(error: OpenError) -> Error {
    Error::with_code("LOADING", error)
}

pub(super) fn of_request(error: eventual_store::Error) -> Error {
    use eventual_store::Error::{
        NoSpace, ReadOnly, Request, Shortage, Stopped, UncheckedClock, Unreachable, Withdrawn,
    };
    match error {
        Request(RequestError::Update(UpdateError::WrongType)) => WRONG_TYPE,
        Request(RequestError::Update(UpdateError::NotAnInteger)) => {
            Error::new("value is not an integer or out of range")
        }
        Request(RequestError::Update(UpdateError::Overflow)) => {
            Error::new("increment or decrement would overflow")
        }
        Request(RequestError::Unavailable { .. }) | Unreachable(_) => Error::with_code("NOREPLICAS", error),
        Request(RequestError::Unknown { .. }) | Stopped => Error::with_code("TIMEOUT", error),
        Request(
            RequestError::Busy
            | RequestError::UncheckedClock
            | RequestError::Update(UpdateError::UncheckedClock),
        )
        | UncheckedClock => Error::with_code("TRYAGAIN", error),
        NoSpace(_) | Shortage(_) => Error::with_code("OOM", error),
        Withdrawn(_) => Error::with_code("CLUSTERDOWN", error),
        ReadOnly => Error::with_code("READONLY", error),
        Request(_) => Error::new(error),
    }
}

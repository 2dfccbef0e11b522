//! The requests that a schedule makes. Each has a client of its own, and the trace says what it asked and what it read.

use checker::{Answer, Call, ClientId, Found, Level, Outcome, Step};
use event_schema::Details;
use sim_kernel::schedule::{Request, Timed, written_value};

use crate::workload::ClientRequest;

/// Above the clients of the workload and of the final checks.
const FIRST_CLIENT: u64 = 1_000_000;

/// The client and the call of the statement that follows `earlier`. `None` if the store has no such request.
pub(crate) fn client_request(request: Request, earlier: &[Timed]) -> Option<(ClientId, ClientRequest)> {
    let call = match request {
        Request::Write { key } => Call::put(key, written_value(earlier)),
        Request::Read { key } => Call::get(key),
        Request::Lock { .. } | Request::Saga { .. } => return None,
    };
    Some((ClientId(FIRST_CLIENT + earlier.len() as u64), ClientRequest { call, level: Level::Linearizable }))
}

pub(crate) fn is_scheduled(client: ClientId) -> bool {
    client.0 >= FIRST_CLIENT
}

pub(crate) fn describe_call(call: &Call) -> Details {
    let details = match call {
        Call::One(Step::Put(key, value)) => {
            Details::named("put").field("key", text(key)).field("value", text(value))
        }
        Call::One(Step::Get(key)) => Details::named("get").field("key", text(key)),
        _ => Details::none(),
    };
    details.field("scheduled", true)
}

/// Adds the value that a read found, which is empty if the key does not exist.
pub(crate) fn with_value_read(details: Details, outcome: &Outcome) -> Details {
    match outcome.answer() {
        Some(Answer::One(Found::Get(item))) => {
            details.field("values", item.as_ref().map(|item| text(&item.value)).unwrap_or_default())
        }
        _ => details,
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

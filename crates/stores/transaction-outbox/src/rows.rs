//! The outbox's rows in `system`. Values are JSON, and the prefix, which the coordinator shares, carries the format's version.
//!
//! ```text
//!   logs/LOG             the cursors of a destination for which messages wait, which is named by a digest
//!   messages/LOG/N       one of those messages
//!   resumed/LOG          empty; written when an operator resumes a topic after a fork
//!   taken/LOG            the messages that subscribers have taken ahead of those cursors
//!   parked/LOT/KEY-N     marks a message that waits for one subscriber, and is not in the leader's memory
//!   lots/LOT             that subscriber and its log, which are named by a digest, and how many such rows they have
//!   set-aside/NAME/N     a message that a subscription, which is named by a digest, has set aside
//!   outbox/POSITION      a message of cluster version 3, until a leader has moved it into a log
//! ```

use service_kit::outbox::Destination;
pub use transaction_contract::row::{damaged, decode, encode};
use transaction_contract::xid::digest;

pub const LOGS: &str = "coordinator/v1/logs/";
const MESSAGES: &str = "coordinator/v1/messages/";
const RESUMED: &str = "coordinator/v1/resumed/";
const TAKEN: &str = "coordinator/v1/taken/";
pub const PARKED: &str = "coordinator/v1/parked/";
pub const LOTS: &str = "coordinator/v1/lots/";
pub const SET_ASIDE: &str = "coordinator/v1/set-aside/";
pub const OUTBOX: &str = "coordinator/v1/outbox/";

pub fn log(destination: &Destination) -> String {
    format!("{LOGS}{}", digest_of(destination))
}

pub fn resumed(destination: &Destination) -> String {
    format!("{RESUMED}{}", digest_of(destination))
}

pub fn taken(destination: &Destination) -> String {
    format!("{TAKEN}{}", digest_of(destination))
}

/// The prefix of the messages that a subscription has set aside.
pub fn set_aside_of(topic: &str, subscription: &str) -> String {
    format!("{SET_ASIDE}{}/", digest(&format!("{subscription} {topic}")))
}

/// The prefix of a log's messages.
pub fn messages_of(destination: &Destination) -> String {
    format!("{MESSAGES}{}/", digest_of(destination))
}

pub fn message_below(prefix: &str, index: u64) -> String {
    format!("{prefix}{index:016x}")
}

pub fn message(destination: &Destination, index: u64) -> String {
    message_below(&messages_of(destination), index)
}

fn digest_of(destination: &Destination) -> String {
    digest(&String::from_utf8_lossy(&encode(destination)))
}

//! What a port does once another server takes the keyspace's writes: it stops calling itself the master, and sends its listeners away.
//!
//! The log refuses writes by itself. A subscriber or a blocked reader would wait here for ever, and see no error.

use std::sync::Arc;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};

use redis_machine::fallback::Record;
use redis_machine::{Error, Result, Spec};
use sim_hooks::{planted, reached};
use types::sync::lock;

use crate::client::Mail;
use crate::hub::Hub;
use crate::sentinel::{self, may_name_event};

pub(crate) const REPLACED: Error =
    Error::fixed("READONLY another server has replaced this keyspace; connect to that server");

/// What takes the writes instead.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Replacement {
    /// After `althing fallback switch`.
    Fallback { host: String, port: u16 },
    /// This cluster is a mirror, or is becoming one.
    Cluster,
}

/// The latest that a hub knows.
#[derive(Debug, Default)]
pub(crate) struct ReplacementState {
    latest: Mutex<Option<Replacement>>,
    /// Spares each command the lock.
    is_replaced: AtomicBool,
}

impl Replacement {
    fn of(record: &Record) -> Option<Replacement> {
        Some(Replacement::at(&record.server.as_ref().filter(|_| record.is_sealed())?.address))
    }

    /// A fallback whose address cannot be read has replaced the keyspace all the same.
    fn at(address: &str) -> Replacement {
        let parts = address.rsplit_once(':').and_then(|(host, port)| Some((host, port.parse().ok()?)));
        let (host, port) = parts.unwrap_or((address, 0));
        Replacement::Fallback { host: host.trim_matches(['[', ']']).to_owned(), port }
    }
}

impl Hub {
    pub(crate) fn replacement(&self) -> Option<Replacement> {
        lock(&self.replacement.latest).clone()
    }

    #[inline]
    pub(crate) fn is_replaced(&self) -> bool {
        self.replacement.is_replaced.load(Ordering::Relaxed)
    }

    /// Looks whether the keyspace is replaced, and tells the clients if that is new. If the shard cannot be asked, nothing changes.
    pub(crate) async fn refresh_replacement(self: &Arc<Self>) {
        planted!(ReplacedKeyspaceStaysMaster => return);
        let latest = match self.keyspaces.is_read_only() {
            true => Some(Replacement::Cluster),
            false => match self.fallback_record().await {
                Ok(record) => Replacement::of(&record),
                Err(_) => return,
            },
        };
        if std::mem::replace(&mut *lock(&self.replacement.latest), latest.clone()) == latest {
            return;
        }
        self.replacement.is_replaced.store(latest.is_some(), Ordering::Relaxed);
        // First, so that Sentinel's subscribers learn where to go.
        sentinel::events::announce(self);
        if latest.is_some() {
            reached!("a Redis keyspace is replaced by its fallback", if latest != Some(Replacement::Cluster));
            self.clients().iter().for_each(|client| client.send(Mail::Replaced));
        }
    }
}

/// Refuses to publish or subscribe in a replaced keyspace, where publishers and subscribers would miss each other.
pub(crate) fn admit(spec: &Spec, args: &[&[u8]]) -> Result {
    match spec.name {
        "subscribe" | "psubscribe" if args[1..].iter().any(|name| may_name_event(name)) => Ok(()),
        "subscribe" | "psubscribe" | "ssubscribe" | "publish" | "spublish" => Err(REPLACED),
        _ => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sentinels_channels_stay_open() {
        for (line, is_admitted) in [
            ("get key", true),
            ("unsubscribe news", true),
            ("subscribe +switch-master", true),
            ("psubscribe switch-master [-+]sdown", true),
            ("subscribe news", false),
            ("psubscribe *", false),
            ("publish news hello", false),
        ] {
            let args = Vec::from_iter(line.split(' ').map(str::as_bytes));
            let spec = redis_machine::table().resolve(&args).unwrap();
            assert_eq!(admit(spec, &args).is_ok(), is_admitted, "{line}");
        }
    }

    #[test]
    fn a_fallback_is_named_without_brackets() {
        assert_eq!(
            Replacement::at("[::1]:6379"),
            Replacement::Fallback { host: "::1".to_owned(), port: 6379 }
        );
    }
}

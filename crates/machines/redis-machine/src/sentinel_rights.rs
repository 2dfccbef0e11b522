//! A user who may ask Sentinel for the master may also subscribe to its failover events, regardless of that user's channel permissions.
//!
//! A keyspace's port carries applications' channels too. So this covers only Sentinel's own channels, and the patterns that can match no
//! others. The rule is applied again when a log is replayed, so the list of events is stored data.

use crate::error::Result;
use crate::rights::Rights;
use crate::spec::Spec;

/// The channels of Redis' and Valkey's Sentinels, without their sign. Clients subscribe to more of them than Althing announces.
const EVENTS: [&str; 27] = [
    "convert-to-slave",
    "dup-sentinel",
    "elected-leader",
    "failover-detected",
    "failover-end",
    "failover-end-for-timeout",
    "fix-slave-config",
    "monitor",
    "new-epoch",
    "odown",
    "promoted-slave",
    "reboot",
    "replica",
    "replica-reconf-done",
    "reset-master",
    "role-change",
    "sdown",
    "selected-slave",
    "sentinel",
    "slave",
    "slave-reconf-done",
    "slave-reconf-inprog",
    "slave-reconf-sent",
    "switch-master",
    "switch-primary",
    "tilt",
    "try-failover",
];

/// Sentinel's documentation once gave this channel without its sign, and node-redis subscribes to it so.
const UNSIGNED: &[u8] = b"switch-master";

impl Rights {
    /// Whether the user may run `SENTINEL GET-MASTER-ADDR-BY-NAME`.
    pub fn may_ask_for_master(&self) -> bool {
        let question: [&[u8]; 3] = [b"sentinel", b"get-master-addr-by-name", b""];
        crate::table().resolve(&question).is_ok_and(|spec| spec.authorise(self, &question).is_ok())
    }

    /// Whether a channel or a pattern names only Sentinel's events, and the user may hear those.
    pub(crate) fn hears_event(&self, name: &[u8], is_pattern: bool) -> bool {
        names_event(name, is_pattern) && self.may_ask_for_master()
    }
}

impl Spec {
    /// As [`authorise`](Self::authorise), with the right to Sentinel's events.
    #[inline]
    pub(crate) fn authorise_listener(&self, rights: &Rights, args: &[&[u8]]) -> Result {
        self.authorise(rights, args).or_else(|denial| {
            let is_pattern = match self.name {
                _ if !rights.may_ask_for_master() => return Err(denial),
                "unsubscribe" | "punsubscribe" => return Ok(()),
                "subscribe" => false,
                "psubscribe" => true,
                _ => return Err(denial),
            };
            let mut others = args.to_vec();
            others.retain(|name| !names_event(name, is_pattern));
            // The first argument is the command's name.
            if others.len() == 1 { Ok(()) } else { self.authorise(rights, &others) }
        })
    }
}

fn names_event(name: &[u8], is_pattern: bool) -> bool {
    let event = match name {
        UNSIGNED => return true,
        [b'+' | b'-', event @ ..] => event,
        [b'[', b'-', b'+', b']', event @ ..] if is_pattern => event,
        _ => return false,
    };
    EVENTS.iter().any(|known| known.as_bytes() == event)
}

//! The keyspace's limits on what a client may send and leave unread. A change reaches open connections.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Instant;

use redis_machine::limits::OutputLimits;
use redis_machine::{Error, Settings};

use crate::client::Client;
use crate::oversized::Excess;
use crate::parser::Limits;

/// A copy of the settings that connections can read without a lock.
#[derive(Debug, Default)]
pub(crate) struct ClientLimits {
    request_bytes: AtomicUsize,
    argument_bytes: AtomicUsize,
    /// The option `command-bytes`; 0 if `request_bytes` is Redis' own setting.
    option_bytes: AtomicUsize,
    push_bytes: AtomicUsize,
}

impl ClientLimits {
    /// `option_bytes` is the keyspace's `command-bytes`.
    pub(crate) fn update(&self, settings: &Settings, option_bytes: Option<usize>) {
        let configured = |name| settings.number(name) as usize;
        let request_bytes = configured("client-query-buffer-limit");
        let option_bytes = option_bytes.filter(|bytes| *bytes < request_bytes);
        self.request_bytes.store(option_bytes.unwrap_or(request_bytes), Relaxed);
        self.option_bytes.store(option_bytes.unwrap_or(0), Relaxed);
        self.argument_bytes.store(configured("proto-max-bulk-len"), Relaxed);
        self.push_bytes.store(settings.output_limits().pubsub.hard_bytes(), Relaxed);
    }

    /// The longest command or transaction.
    #[inline]
    pub(crate) fn request_bytes(&self) -> usize {
        self.request_bytes.load(Relaxed)
    }

    #[inline]
    pub(crate) fn for_parser(&self) -> Limits {
        Limits::Set { command_bytes: self.request_bytes(), argument_bytes: self.argument_bytes.load(Relaxed) }
    }

    /// A subscriber, tracking client or monitor that is this far behind is disconnected.
    #[inline]
    pub(crate) fn push_bytes(&self) -> usize {
        self.push_bytes.load(Relaxed)
    }

    /// The error for a command or a transaction above [`request_bytes`](Self::request_bytes).
    pub(crate) fn request_too_large(&self, what: &str) -> Error {
        let remedy = match self.option_bytes.load(Relaxed) {
            0 => "`CONFIG SET client-query-buffer-limit`, up to 1 GiB",
            _ => "`althing keyspace update NAME --set command-bytes=BYTES`",
        };
        Error::new(format_args!(
            "the {what} exceeds {} MiB, the keyspace's limit: split it, or raise the limit with {remedy}",
            mebibytes(self.request_bytes())
        ))
    }

    /// The error for a command that the parser has refused.
    pub(crate) fn refusal_of(&self, excess: &Excess) -> Error {
        match excess {
            Excess::Argument => self.argument_too_large(),
            Excess::Command => self.request_too_large("command"),
            Excess::Memory(error) => error.clone(),
        }
    }

    fn argument_too_large(&self) -> Error {
        let limit = mebibytes(self.argument_bytes.load(Relaxed));
        Error::new(format_args!("the command exceeds proto-max-bulk-len, {limit} MiB for one argument"))
    }
}

fn mebibytes(bytes: usize) -> f64 {
    bytes as f64 / f64::from(1 << 20)
}

/// Applies the soft limits, and the hard one on replies. The hard limit on messages applies as they arrive.
pub(crate) fn close_slow_readers(clients: &[Arc<Client>], limits: &OutputLimits, now: Instant) {
    for client in clients {
        let mut profile = client.profile();
        let limit = if profile.is_subscriber() { limits.pubsub } else { limits.normal };
        if profile.is_follower || profile.unsent_bytes <= limit.soft_bytes() {
            profile.behind_since = None;
        } else {
            profile.behind_since.get_or_insert(now);
        }
        let is_overdue = profile.behind_since.is_some_and(|since| now - since > limit.soft_duration());
        let is_normal = !profile.is_subscriber() && !profile.is_follower;
        let is_too_slow = is_overdue || (is_normal && profile.unsent_bytes > limit.hard_bytes());
        drop(profile);
        if is_too_slow {
            client.close_as_too_slow();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_soft_limit_closes_only_a_subscriber_that_stays_above_it() {
        let mut settings = Settings::default();
        settings.set("client-output-buffer-limit", "pubsub 0 1kb 10").unwrap();
        let clients = [1, 2, 3]
            .map(|id| Arc::new(Client::new(id, ([127, 0, 0, 1], 1).into(), Arc::default(), Arc::default())));
        let [stuck, recovering, _reader] = &clients;
        clients.iter().for_each(|client| client.profile().unsent_bytes = 2_000);
        [stuck, recovering].iter().for_each(|client| client.profile().subscriptions = [1, 0, 0]);
        let start = Instant::now();
        let look = |seconds| {
            close_slow_readers(&clients, settings.output_limits(), start + Duration::from_secs(seconds));
            clients.each_ref().map(|client| client.is_closed())
        };
        assert_eq!(look(0), [false; 3]);
        recovering.profile().unsent_bytes = 0;
        assert_eq!(look(10), [false; 3]);
        recovering.profile().unsent_bytes = 2_000;
        assert_eq!(look(11), [true, false, false]);
    }

    #[test]
    fn the_lower_of_the_option_and_the_setting_limits_a_request() {
        let limits = ClientLimits::default();
        let mut settings = Settings::default();
        for (option, expected) in [(None, 1 << 30), (Some(2048), 2048)] {
            limits.update(&settings, option);
            assert_eq!(limits.request_bytes(), expected);
        }
        settings.set("client-query-buffer-limit", "1mb").unwrap();
        limits.update(&settings, Some(30 << 20));
        let error = limits.request_too_large("command").0;
        assert!(error.contains("exceeds 1 MiB") && error.contains("client-query-buffer-limit"), "{error}");
    }
}

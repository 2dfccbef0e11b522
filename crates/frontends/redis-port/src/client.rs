//! What other tasks may know of a connection, and how they reach it.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Instant;

use bytes::Bytes;
use redis_machine::Commands;
use service_kit::PendingRecheck;
use types::sync::lock;

use crate::sentinel::events::Event;

/// A subscriber, tracking client or monitor that is this far behind is disconnected.
pub(crate) const PUSH_BACKLOG_MAX: usize = 32 << 20;

/// Something for a connection to act on.
#[derive(Debug)]
pub(crate) enum Mail {
    /// A published message, and its place in its shard's order.
    Message { shard: usize, sequence: u64, parts: Arc<[Bytes]> },
    /// Keys that the client may have cached; `None` is all.
    Invalidate(Option<Vec<Bytes>>),
    /// The connection that this one's invalidations go to is gone.
    RedirectBroken(u64),
    /// The reply to the blocked command.
    Served(Vec<u8>),
    /// The blocked command must be sent again, or this one in its place.
    Requeue(Option<Commands>),
    /// Events of this shard were missed.
    Gap(usize),
    /// Shards were added or removed.
    ShardsChanged,
    /// `CLIENT UNBLOCK`.
    Unblock { with_error: bool },
    /// Nothing may be popped for the blocked command before `until`. The connection drops `pending` once that is certain.
    SuspendPop { until: tokio::time::Instant, pending: Arc<()> },
    /// Sentinel's events, for the client to pick from.
    Sentinel(Arc<[Event]>),
    /// Another server has replaced the keyspace.
    Replaced,
    /// Users or roles have changed. Their change may wait until the blocked command is found allowed, or is withdrawn.
    CheckRights(Option<PendingRecheck>),
    /// A line for `MONITOR`.
    Monitor(String),
}

impl Mail {
    pub(crate) fn is_invalidation(&self) -> bool {
        matches!(self, Mail::Invalidate(_))
    }

    fn size(&self) -> usize {
        size_of::<Mail>()
            + match self {
                Mail::Message { parts, .. } => parts.iter().map(Bytes::len).sum(),
                Mail::Invalidate(Some(keys)) => keys.iter().map(Bytes::len).sum(),
                Mail::Monitor(line) => line.len(),
                _ => 0,
            }
    }
}

#[derive(Debug, Default)]
struct Mailbox {
    mail: Vec<Mail>,
    size: usize,
    is_closed: bool,
    waker: Option<Waker>,
}

/// What `CLIENT LIST` shows.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    pub(crate) name: String,
    pub(crate) library: [String; 2],
    pub(crate) user: Arc<str>,
    pub(crate) last_active: Instant,
    pub(crate) last_command: &'static str,
    pub(crate) db: u8,
    pub(crate) is_resp3: bool,
    pub(crate) subscriptions: [usize; 3],
    /// The commands queued in a transaction.
    pub(crate) queued: Option<usize>,
    pub(crate) is_blocked: bool,
    pub(crate) is_paused: bool,
    pub(crate) is_monitor: bool,
    pub(crate) is_follower: bool,
    /// It has subscribed to Sentinel's events.
    pub(crate) follows_sentinel: bool,
    /// The bytes of the last command.
    pub(crate) input_bytes: usize,
    pub(crate) unsent_bytes: usize,
}

impl Profile {
    pub(crate) fn is_subscriber(&self) -> bool {
        self.subscriptions != [0; 3]
    }
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) connected: Instant,
    profile: Mutex<Profile>,
    mailbox: Mutex<Mailbox>,
}

impl Client {
    pub(crate) fn new(id: u64, address: SocketAddr) -> Client {
        let connected = Instant::now();
        let profile = Profile {
            name: String::new(),
            library: Default::default(),
            user: "default".into(),
            last_active: connected,
            last_command: "NULL",
            db: 0,
            is_resp3: false,
            subscriptions: [0; 3],
            queued: None,
            is_blocked: false,
            is_paused: false,
            is_monitor: false,
            is_follower: false,
            follows_sentinel: false,
            input_bytes: 0,
            unsent_bytes: 0,
        };
        Client { id, address, connected, profile: Mutex::new(profile), mailbox: Mutex::default() }
    }

    pub(crate) fn profile(&self) -> MutexGuard<'_, Profile> {
        lock(&self.profile)
    }

    pub(crate) fn send(&self, mail: Mail) {
        self.update(|mailbox| {
            // One message of any size may be under way.
            if mailbox.size > PUSH_BACKLOG_MAX && !mailbox.is_closed {
                mailbox.is_closed = true;
                serving::refusals::note_failure("Redis subscriptions", crate::failures::FELL_BEHIND);
            }
            // What the log has decided is delivered before the connection closes.
            if !mailbox.is_closed || matches!(mail, Mail::Served(_) | Mail::CheckRights(Some(_))) {
                mailbox.size += mail.size();
                mailbox.mail.push(mail);
            }
        });
    }

    /// Has the connection closed as soon as its current batch is done, and its wait is withdrawn.
    pub(crate) fn close(&self) {
        self.update(|mailbox| mailbox.is_closed = true);
    }

    pub(crate) fn is_closed(&self) -> bool {
        lock(&self.mailbox).is_closed
    }

    /// Takes the mail that `is_due` selects, in order.
    pub(crate) fn take_mail(&self, mut is_due: impl FnMut(&Mail) -> bool) -> Vec<Mail> {
        let mut mailbox = lock(&self.mailbox);
        if mailbox.mail.is_empty() {
            return Vec::new();
        }
        let due: Vec<_> = mailbox.mail.extract_if(.., |mail| is_due(mail)).collect();
        mailbox.size -= due.iter().map(Mail::size).sum::<usize>();
        due
    }

    /// Ready if there is mail, or the connection is to be closed.
    pub(crate) fn poll_mail(&self, cx: &Context<'_>) -> Poll<()> {
        let mut mailbox = lock(&self.mailbox);
        if mailbox.is_closed || !mailbox.mail.is_empty() {
            return Poll::Ready(());
        }
        mailbox.waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        Poll::Pending
    }

    fn update(&self, change: impl FnOnce(&mut Mailbox)) {
        let mut mailbox = lock(&self.mailbox);
        change(&mut mailbox);
        let waker = mailbox.waker.take();
        drop(mailbox);
        waker.into_iter().for_each(Waker::wake);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connection_that_is_being_closed_still_gets_the_reply_to_its_wait() {
        let client = Client::new(1, ([127, 0, 0, 1], 1).into());
        client.close();
        client.send(Mail::Monitor("line".to_owned()));
        client.send(Mail::Served(b"job".to_vec()));
        assert!(matches!(&client.take_mail(|_| true)[..], [Mail::Served(reply)] if reply == b"job"));
    }
}

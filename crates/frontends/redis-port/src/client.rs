//! What other tasks may know of a connection, and how they reach it.

use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};
use std::time::{Duration, Instant};

use budget::memory::{Buffer, refuse_buffer};
use bytes::Bytes;
use redis_machine::{Commands, Spec, table};
use service_kit::PendingRecheck;
use serving::lifecycle::RoundTime;
use types::sync::lock;

use crate::client_counts::{ClientCounts, ProfileGuard};
use crate::client_limits::ClientLimits;
use crate::sentinel::events::Event;

/// Mail counts as a buffer only beyond this size. Subscribers share their messages, so counting all would count each many times.
const UNCOUNTED_MAIL_BYTES: usize = 32 << 20;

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
    /// `CLIENT UNBLOCK`. The connection drops `pending` once its wait has ended.
    Unblock { with_error: bool, pending: tokio::sync::oneshot::Sender<()> },
    /// Nothing may be popped for the blocked command before `until`. The connection drops `pending` once that is certain.
    SuspendPop { until: tokio::time::Instant, pending: Arc<()> },
    /// Sentinel's events, for the client to pick from.
    Sentinel(Arc<[Event]>),
    /// The port is about to close.
    Leaving,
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
    held: Buffer,
    is_closed: bool,
    /// It is closed because its client does not read, so its output need not be sent.
    is_too_slow: bool,
    waker: Option<Waker>,
}

impl Mailbox {
    fn resize(&mut self, size: usize) {
        self.size = size;
        self.held.set(size.saturating_sub(UNCOUNTED_MAIL_BYTES));
    }

    fn close_as_too_slow(&mut self) {
        if !std::mem::replace(&mut self.is_closed, true) {
            self.is_too_slow = true;
            serving::refusals::note_failure("Redis subscriptions", crate::failures::FELL_BEHIND);
        }
    }
}

/// What `CLIENT LIST` shows.
#[derive(Clone, Debug)]
pub(crate) struct Profile {
    pub(crate) name: String,
    pub(crate) library: [String; 2],
    pub(crate) user: Arc<str>,
    pub(crate) db: u8,
    pub(crate) is_resp3: bool,
    pub(crate) subscriptions: [usize; 3],
    /// The commands queued in a transaction.
    pub(crate) queued: Option<usize>,
    pub(crate) is_blocked: bool,
    /// Its wait, if it is blocked, ends by itself.
    pub(crate) has_timeout: bool,
    pub(crate) is_watching: bool,
    pub(crate) is_paused: bool,
    pub(crate) is_monitor: bool,
    pub(crate) is_follower: bool,
    /// It has subscribed to Sentinel's events.
    pub(crate) follows_sentinel: bool,
    pub(crate) is_at_sentinel_port: bool,
    pub(crate) unsent_bytes: usize,
    /// Since when `unsent_bytes` has been above its soft limit.
    pub(crate) behind_since: Option<Instant>,
}

impl Profile {
    pub(crate) fn is_subscriber(&self) -> bool {
        self.subscriptions != [0; 3]
    }
}

/// The last command that a connection has taken up.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct LastCommand {
    pub(crate) spec: Option<&'static Spec>,
    /// Its size as it was sent.
    pub(crate) bytes: usize,
}

/// The part of a profile that changes with each command. Only the connection writes it, and without a lock.
#[derive(Debug)]
struct Activity {
    /// Since the machine's start.
    at_micros: AtomicU64,
    /// [`Spec::index`], or [`usize::MAX`].
    command: AtomicUsize,
    bytes: AtomicUsize,
}

#[derive(Debug)]
pub(crate) struct Client {
    pub(crate) id: u64,
    pub(crate) address: SocketAddr,
    pub(crate) connected: Instant,
    pub(crate) limits: Arc<ClientLimits>,
    counts: Arc<ClientCounts>,
    profile: Mutex<Profile>,
    activity: Activity,
    mailbox: Mutex<Mailbox>,
    /// The mailbox is empty and open, and has the connection's waker. It changes only under the mailbox's lock, and spares readers that lock.
    is_quiet: AtomicBool,
}

impl Client {
    pub(crate) fn new(
        id: u64,
        address: SocketAddr,
        limits: Arc<ClientLimits>,
        counts: Arc<ClientCounts>,
    ) -> Client {
        counts.note_opened();
        let profile = Profile {
            name: String::new(),
            library: Default::default(),
            user: "default".into(),
            db: 0,
            is_resp3: false,
            subscriptions: [0; 3],
            queued: None,
            is_blocked: false,
            has_timeout: false,
            is_watching: false,
            is_paused: false,
            is_monitor: false,
            is_follower: false,
            follows_sentinel: false,
            is_at_sentinel_port: false,
            unsent_bytes: 0,
            behind_since: None,
        };
        Client {
            id,
            address,
            connected: Instant::now(),
            limits,
            counts,
            profile: Mutex::new(profile),
            activity: Activity {
                at_micros: micros(RoundTime::now().since_boot()).into(),
                command: usize::MAX.into(),
                bytes: 0.into(),
            },
            mailbox: Mutex::default(),
            is_quiet: AtomicBool::new(false),
        }
    }

    #[inline]
    pub(crate) fn note_activity(&self, at: RoundTime, last: LastCommand) {
        self.activity.at_micros.store(micros(at.since_boot()), Ordering::Relaxed);
        self.activity.command.store(last.spec.map_or(usize::MAX, |spec| spec.index), Ordering::Relaxed);
        self.activity.bytes.store(last.bytes, Ordering::Relaxed);
    }

    pub(crate) fn idle_time(&self) -> Duration {
        let active_at = self.activity.at_micros.load(Ordering::Relaxed);
        Duration::from_micros(micros(RoundTime::now().since_boot()).saturating_sub(active_at))
    }

    pub(crate) fn last_command(&self) -> LastCommand {
        LastCommand {
            spec: table().specs().get(self.activity.command.load(Ordering::Relaxed)),
            bytes: self.activity.bytes.load(Ordering::Relaxed),
        }
    }

    pub(crate) fn profile(&self) -> ProfileGuard<'_> {
        self.counts.guard(lock(&self.profile))
    }

    pub(crate) fn send(&self, mail: Mail) {
        self.update(|mailbox| {
            // One message of any size may be under way.
            if mailbox.size > self.limits.push_bytes() {
                mailbox.close_as_too_slow();
            } else if mailbox.held.is_over_share() && !mailbox.is_closed {
                refuse_buffer("a Redis subscriber's backlog");
                mailbox.close_as_too_slow();
            }
            // What the log has decided is delivered before the connection closes.
            if !mailbox.is_closed || matches!(mail, Mail::Served(_) | Mail::CheckRights(Some(_))) {
                mailbox.resize(mailbox.size + mail.size());
                mailbox.mail.push(mail);
            }
        });
    }

    /// Has the connection closed as soon as its current batch is done, and its wait is withdrawn.
    pub(crate) fn close(&self) {
        self.update(|mailbox| mailbox.is_closed = true);
    }

    /// The same for a client that leaves too much unread.
    pub(crate) fn close_as_too_slow(&self) {
        self.update(Mailbox::close_as_too_slow);
    }

    pub(crate) fn is_too_slow(&self) -> bool {
        lock(&self.mailbox).is_too_slow
    }

    /// Whether it is known to have no mail, and to be open.
    #[inline]
    pub(crate) fn is_quiet(&self) -> bool {
        self.is_quiet.load(Ordering::SeqCst)
    }

    #[inline]
    pub(crate) fn is_closed(&self) -> bool {
        !self.is_quiet() && lock(&self.mailbox).is_closed
    }

    /// Takes the mail that `is_due` selects, in order.
    pub(crate) fn take_mail(&self, mut is_due: impl FnMut(&Mail) -> bool) -> Vec<Mail> {
        let mut mailbox = lock(&self.mailbox);
        if mailbox.mail.is_empty() {
            return Vec::new();
        }
        let due: Vec<_> = mailbox.mail.extract_if(.., |mail| is_due(mail)).collect();
        let size = mailbox.size - due.iter().map(Mail::size).sum::<usize>();
        mailbox.resize(size);
        due
    }

    /// Ready if there is mail, or the connection is to be closed. The caller keeps `registered` for the waker that the mailbox has.
    #[inline]
    pub(crate) fn poll_mail(&self, cx: &Context<'_>, registered: &mut Option<Waker>) -> Poll<()> {
        if self.is_quiet() && registered.as_ref().is_some_and(|waker| waker.will_wake(cx.waker())) {
            return Poll::Pending;
        }
        let mut mailbox = lock(&self.mailbox);
        if mailbox.is_closed || !mailbox.mail.is_empty() {
            return Poll::Ready(());
        }
        for waker in [&mut mailbox.waker, registered] {
            waker.get_or_insert_with(|| cx.waker().clone()).clone_from(cx.waker());
        }
        self.is_quiet.store(true, Ordering::SeqCst);
        Poll::Pending
    }

    fn update(&self, change: impl FnOnce(&mut Mailbox)) {
        let mut mailbox = lock(&self.mailbox);
        self.is_quiet.store(false, Ordering::SeqCst);
        let was_closed = mailbox.is_closed;
        change(&mut mailbox);
        if mailbox.is_closed && !was_closed {
            self.counts.note_closed();
            self.counts.too_slow.add(mailbox.is_too_slow.into());
        }
        let waker = mailbox.waker.take();
        drop(mailbox);
        waker.into_iter().for_each(Waker::wake);
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        self.counts.forget(&lock(&self.profile));
        if !lock(&self.mailbox).is_closed {
            self.counts.note_closed();
        }
    }
}

/// Without the 128-bit arithmetic of [`Duration::as_micros`].
#[inline]
pub(crate) fn micros(duration: Duration) -> u64 {
    duration.as_secs() * 1_000_000 + u64::from(duration.subsec_micros())
}

#[cfg(test)]
mod tests {
    use std::task::Wake;

    use super::*;

    #[derive(Default)]
    struct Task(AtomicUsize);

    impl Wake for Task {
        fn wake(self: Arc<Self>) {
            self.0.fetch_add(1, Ordering::Relaxed);
        }
    }

    #[test]
    fn each_mail_wakes_the_task_that_has_polled_last() {
        let client = Client::new(1, ([127, 0, 0, 1], 1).into(), Arc::default(), Arc::default());
        let mut registered = None;
        let tasks: [Arc<Task>; 2] = Default::default();
        let mut poll = |task: usize| {
            client.poll_mail(&Context::from_waker(&tasks[task].clone().into()), &mut registered).is_ready()
        };
        for round in 1..=2 {
            assert!(!poll(0) && !poll(1) && !poll(1) && client.is_quiet());
            client.send(Mail::ShardsChanged);
            assert_eq!(tasks.each_ref().map(|task| task.0.load(Ordering::Relaxed)), [0, round]);
            assert!(poll(1));
            assert_eq!(client.take_mail(|_| true).len(), 1);
        }
        assert!(!poll(1));
        client.close();
        assert!(client.is_closed() && poll(1));
    }

    #[test]
    fn a_connection_that_is_being_closed_still_gets_the_reply_to_its_wait() {
        let client = Client::new(1, ([127, 0, 0, 1], 1).into(), Arc::default(), Arc::default());
        client.close();
        client.send(Mail::Monitor("line".to_owned()));
        client.send(Mail::Served(b"job".to_vec()));
        assert!(matches!(&client.take_mail(|_| true)[..], [Mail::Served(reply)] if reply == b"job"));
    }
}

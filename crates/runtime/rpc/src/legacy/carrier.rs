//! Carries the tunnels' messages and their answers, as notices on group 0's peer connections.

use std::collections::HashMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::sync::{Semaphore, oneshot};
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};
use types::NodeId;
use types::sync::lock;

use super::CONNECTION_CHECK_INTERVAL;
use super::tunnel::{Link, Tunnels};

const CHANNEL: u8 = 1;

/// A notice is one of these, the number of the call, and the bytes.
const REQUEST: u8 = 0;
const ANSWER: u8 = 1;

/// A tunnel whose other end is silent for this long is broken.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(6);

/// The most unanswered bytes to one member. Group 0's heartbeats and votes wait behind them.
const WINDOW_BYTES: usize = 1 << 20;

pub(crate) struct Carrier {
    node: node::Handle,
    /// Starts at random, so that an answer to this member's previous run matches no call.
    next_call: AtomicU64,
    waiting: Mutex<HashMap<u64, oneshot::Sender<Bytes>>>,
    /// A permit for each byte of a member's window.
    windows: Mutex<HashMap<NodeId, Arc<Semaphore>>>,
}

impl Carrier {
    /// Starts passing other members' messages to `tunnels`.
    pub(crate) fn start(node: node::Handle, tunnels: Tunnels, tasks: &mut JoinSet<()>) -> Arc<Carrier> {
        let (mut notices, next_call) = (node.notices(CHANNEL), AtomicU64::new(rand::random()));
        let carrier =
            Arc::new(Carrier { node, next_call, waiting: Mutex::default(), windows: Mutex::default() });
        let receiver = carrier.clone();
        let receive = async move {
            while let Some(notice) = notices.recv().await {
                receiver.clone().receive(&tunnels, notice.from, notice.body);
            }
        };
        supervisor::spawn_in(
            tasks,
            supervisor::report_panic("notices from older members", Box::pin(receive)),
        );
        carrier
    }

    /// The way to the tunnels of `member`.
    pub(crate) fn link(self: &Arc<Self>, member: NodeId) -> Link {
        let carrier = self.clone();
        Box::new(move |message| Box::pin(carrier.clone().call(member, message)))
    }

    async fn call(self: Arc<Self>, member: NodeId, message: Vec<u8>) -> Option<Bytes> {
        let (window, bytes) = (self.window(member), u32::try_from(message.len()).ok()?);
        let _in_flight = timeout(ANSWER_TIMEOUT, window.acquire_many(bytes)).await.ok()?.ok()?;
        let (call, (sender, mut receiver)) =
            (self.next_call.fetch_add(1, Ordering::Relaxed), oneshot::channel());
        self.waiting().insert(call, sender);
        self.send(member, REQUEST, call, &message);
        let deadline = Instant::now() + ANSWER_TIMEOUT;
        loop {
            if let Ok(answer) = timeout(CONNECTION_CHECK_INTERVAL, &mut receiver).await {
                return answer.ok();
            }
            if Instant::now() > deadline || !self.node.transport().is_connected(member) {
                self.waiting().remove(&call);
                return None;
            }
        }
    }

    fn receive(self: Arc<Self>, tunnels: &Tunnels, from: NodeId, mut notice: Bytes) {
        match (notice.try_get_u8(), notice.try_get_u64_le()) {
            (Ok(REQUEST), Ok(call)) => {
                let answer = tunnels.clone().receive(notice);
                supervisor::spawn(async move { self.send(from, ANSWER, call, &answer.await) });
            }
            (Ok(ANSWER), Ok(call)) => {
                if let Some(caller) = self.waiting().remove(&call) {
                    caller.send(notice).ok();
                }
            }
            _ => {}
        }
    }

    fn send(&self, member: NodeId, kind: u8, call: u64, bytes: &[u8]) {
        let notice = [&[kind][..], &call.to_le_bytes(), bytes].concat();
        self.node.send_notice(member, CHANNEL, &notice);
    }

    fn window(&self, member: NodeId) -> Arc<Semaphore> {
        let mut windows = lock(&self.windows);
        windows.entry(member).or_insert_with(|| Arc::new(Semaphore::new(WINDOW_BYTES))).clone()
    }

    fn waiting(&self) -> MutexGuard<'_, HashMap<u64, oneshot::Sender<Bytes>>> {
        lock(&self.waiting)
    }
}

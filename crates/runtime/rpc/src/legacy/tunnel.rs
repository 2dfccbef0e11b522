//! Byte streams between two members, made of requests that may be lost.
//!
//! Each direction has one message in flight. A receiver without room refuses it at once, and the sender waits for room before it sends it
//! again, so a slow client holds up its own tunnel only. A lost message ends the tunnel, as a reset ends a TCP connection: what has arrived
//! is always a prefix of what was written.

use std::collections::HashMap;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::{Buf, Bytes};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use types::sync::lock;

/// The most bytes of one message, and of each buffer.
const CHUNK_BYTES: usize = 64 << 10;

/// An idle tunnel checks this often that its other end is there.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(2);

/// How long a receiver waits for room before it says that it still has none.
const ROOM_WAIT: Duration = Duration::from_secs(1);

/// A message is the tunnel's id, one of these, and the data.
const DATA: u8 = 0;
const END: u8 = 1;
const AWAIT_ROOM: u8 = 2;

/// The answers.
const TAKEN: &[u8] = b"taken";
const FULL: &[u8] = b"full";
const UNKNOWN: &[u8] = b"unknown";

/// Sends a message to [`Tunnels::receive`] at the other end. Yields its answer, or `None` if none comes.
pub(crate) type Link =
    Box<dyn Fn(Vec<u8>) -> Pin<Box<dyn Future<Output = Option<Bytes>> + Send>> + Send + Sync>;

/// The tunnels that end in this member.
#[derive(Clone, Default)]
pub(crate) struct Tunnels {
    /// The queue of each one's input, until that has ended.
    inputs: Arc<Mutex<Inputs>>,
    /// Each holds a receiver until its output has ended.
    sending: watch::Sender<()>,
}

type Inputs = HashMap<u64, Option<mpsc::Sender<Bytes>>>;

/// An end that receives, and does not send yet. Dropping it ends the tunnel.
pub(crate) struct Registered {
    tunnels: Tunnels,
    id: u64,
}

impl Tunnels {
    /// Starts receiving for the tunnel `id`. Returns what arrives.
    pub(crate) fn register(&self, id: u64) -> (Registered, DuplexStream) {
        let (queue, mut chunks) = mpsc::channel::<Bytes>(1);
        let (input, mut sink) = tokio::io::duplex(CHUNK_BYTES);
        self.lock().insert(id, Some(queue));
        supervisor::spawn(async move {
            while let Some(chunk) = chunks.recv().await {
                // Input that nobody reads is discarded. Refusing it would cut off the last output.
                sink.write_all(&chunk).await.ok();
            }
        });
        (Registered { tunnels: self.clone(), id }, input)
    }

    /// Takes a message from the other end of some tunnel, and returns the answer.
    pub(crate) async fn receive(self, mut message: Bytes) -> Bytes {
        let answer = match (message.try_get_u64_le(), message.try_get_u8()) {
            (Ok(id), Ok(DATA)) => self.receive_data(id, message),
            (Ok(id), Ok(AWAIT_ROOM)) => self.await_room(id).await,
            (Ok(id), Ok(END)) => self.lock().get_mut(&id).map(Option::take).map_or(UNKNOWN, |_| TAKEN),
            _ => UNKNOWN,
        };
        Bytes::from_static(answer)
    }

    /// Returns when the output of every tunnel has ended.
    pub(crate) async fn drained(&self) {
        self.sending.closed().await;
    }

    fn receive_data(&self, id: u64, data: Bytes) -> &'static [u8] {
        match self.lock().get(&id) {
            Some(_) if data.is_empty() => TAKEN,
            Some(Some(queue)) => queue.try_send(data).map_or(FULL, |()| TAKEN),
            Some(None) | None => UNKNOWN,
        }
    }

    async fn await_room(&self, id: u64) -> &'static [u8] {
        let Some(queue) = self.lock().get(&id).cloned().flatten() else { return UNKNOWN };
        match timeout(ROOM_WAIT, queue.reserve()).await {
            Ok(Ok(_)) => TAKEN,
            Ok(Err(_)) => UNKNOWN,
            Err(_) => FULL,
        }
    }

    fn lock(&self) -> MutexGuard<'_, Inputs> {
        lock(&self.inputs)
    }
}

impl Registered {
    /// Starts sending what is written to the result, once the other end is registered too.
    pub(crate) fn start(self, link: Link) -> DuplexStream {
        let (output, source) = tokio::io::duplex(CHUNK_BYTES);
        supervisor::spawn(async move { _ = self.run(source, &link).await });
        output
    }

    /// Returns when both directions have ended, or with `None` when the tunnel has broken.
    async fn run(&self, mut source: DuplexStream, link: &Link) -> Option<()> {
        let (sending, mut chunk) = (self.tunnels.sending.subscribe(), Vec::new());
        loop {
            // After a timeout the chunk is empty, which is the keepalive.
            if let Ok(Ok(0) | Err(_)) = timeout(KEEPALIVE_INTERVAL, source.read_buf(&mut chunk)).await {
                break;
            }
            self.send(link, DATA, &chunk).await?;
            // A tunnel that carries little keeps no large buffer.
            chunk = Vec::with_capacity((4 * chunk.len()).clamp(1 << 10, CHUNK_BYTES));
        }
        self.send(link, END, &[]).await?;
        drop(sending);
        while self.is_receiving() {
            tokio::time::sleep(KEEPALIVE_INTERVAL).await;
            self.send(link, DATA, &[]).await?;
        }
        Some(())
    }

    async fn send(&self, link: &Link, kind: u8, data: &[u8]) -> Option<()> {
        while !self.offer(link, kind, data).await? {
            while !self.offer(link, AWAIT_ROOM, &[]).await? {}
        }
        Some(())
    }

    /// Returns whether the other end has taken the message.
    async fn offer(&self, link: &Link, kind: u8, data: &[u8]) -> Option<bool> {
        match &link([&self.id.to_le_bytes()[..], &[kind], data].concat()).await?[..] {
            TAKEN => Some(true),
            FULL => Some(false),
            _ => None,
        }
    }

    fn is_receiving(&self) -> bool {
        self.tunnels.lock().get(&self.id).is_some_and(Option::is_some)
    }
}

impl Drop for Registered {
    fn drop(&mut self) {
        self.tunnels.lock().remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;
    use crate::stream::{Stream, join};

    #[sim_test::test]
    async fn each_direction_arrives_whole_and_ends_on_its_own() {
        let ([mut near, mut far], tables) = pair(usize::MAX);
        let request = pattern(10 * CHUNK_BYTES + 7);
        let client = async {
            near.write_all(&request).await.unwrap();
            near.shutdown().await.unwrap();
            read_all(&mut near).await
        };
        let server = async {
            let received = read_all(&mut far).await;
            far.write_all(b"thanks").await.unwrap();
            drop(far);
            received
        };
        let (answer, received) = tokio::join!(client, server);
        assert!(received == request);
        assert_eq!(answer, b"thanks");
        while tables.iter().any(|tunnels| !tunnels.lock().is_empty()) {
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    #[sim_test::test]
    async fn a_reader_that_pauses_stops_the_writer_and_misses_nothing() {
        let ([mut near, mut far], _) = pair(usize::MAX);
        let sent = pattern(20 * CHUNK_BYTES);
        let copy = sent.clone();
        let writer = tokio::spawn(async move { near.write_all(&copy).await });
        tokio::time::sleep(ROOM_WAIT + ROOM_WAIT / 2).await;
        assert!(!writer.is_finished());
        assert!(read_all(&mut far).await == sent);
    }

    #[sim_test::test]
    async fn after_a_lost_message_only_a_prefix_arrives_and_both_ends_notice() {
        let ([mut near, mut far], _) = pair(3);
        let sent = pattern(20 * CHUNK_BYTES);
        let (written, received) = tokio::join!(near.write_all(&sent), read_all(&mut far));
        assert!(written.is_err());
        assert!(!received.is_empty() && received.len() < sent.len() && sent.starts_with(&received));
        assert!(read_all(&mut near).await.is_empty());
    }

    /// The two ends of a tunnel whose message number `lost` is lost.
    fn pair(lost: usize) -> ([Stream; 2], [Tunnels; 2]) {
        let (tables, count) = ([Tunnels::default(), Tunnels::default()], Arc::new(AtomicUsize::new(0)));
        let end = |own: &Tunnels, other: &Tunnels| {
            let ((registered, input), other, count) = (own.register(7), other.clone(), count.clone());
            let link: Link = Box::new(move |message| {
                let (other, is_lost) = (other.clone(), count.fetch_add(1, Ordering::Relaxed) == lost);
                Box::pin(
                    async move { if is_lost { None } else { Some(other.receive(message.into()).await) } },
                )
            });
            join(input, registered.start(link))
        };
        ([end(&tables[0], &tables[1]), end(&tables[1], &tables[0])], tables)
    }

    fn pattern(len: usize) -> Vec<u8> {
        (0..len).map(|index| (index % 251) as u8).collect()
    }

    async fn read_all(tunnel: &mut Stream) -> Vec<u8> {
        let mut bytes = Vec::new();
        tunnel.read_to_end(&mut bytes).await.unwrap();
        bytes
    }
}

//! The fallback for networks that lose UDP: a ping or an exchange without an answer is repeated over TCP, on the same port.
//!
//! A connection carries one request and its answers. Each is a sealed packet after a 16-bit length. The core does not know which way a
//! packet came, and tolerates duplicates.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::BoxFuture;
use swim::{Message, Output, Packet};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout};
use types::Wire;

use super::{Gossip, WARN_EVERY};

/// In each direction.
const CONNECTIONS_MAX: usize = 32;
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(2);
const ACCEPT_ERROR_PAUSE: Duration = Duration::from_millis(50);

/// The peer, and the sequence number if the request is a ping.
pub(super) type RequestId = (SocketAddr, Option<u32>);

pub(super) fn answered_by(packet: &Packet) -> Option<RequestId> {
    match packet.message {
        Message::Ack(sequence) => Some((packet.from.address, Some(sequence))),
        Message::ExchangeReply => Some((packet.from.address, None)),
        _ => None,
    }
}

impl Gossip {
    /// Answers the requests that others repeat over TCP, until the future is dropped.
    pub fn serve_tcp(self, listener: TcpListener) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut connections = JoinSet::new();
            loop {
                if connections.len() >= CONNECTIONS_MAX {
                    connections.join_next().await;
                }
                match listener.accept().await {
                    Ok((stream, _)) => {
                        drop(connections.spawn(timeout(CONNECTION_TIMEOUT, self.clone().answer(stream))))
                    }
                    Err(_) => sleep(ACCEPT_ERROR_PAUSE).await,
                }
            }
        })
    }

    pub(super) fn schedule_fallback(&self, output: &Output, tasks: &mut JoinSet<()>) {
        let Output::Send { to, packet } = output else { return };
        let id = match packet.message {
            Message::Ping { sequence, .. } => (*to, Some(sequence)),
            Message::Exchange => (*to, None),
            _ => return,
        };
        while tasks.try_join_next().is_some() {}
        if tasks.len() < CONNECTIONS_MAX && self.state().unanswered.insert(id) {
            tasks.spawn(self.clone().repeat_if_unanswered(id, packet.clone()));
        }
    }

    async fn repeat_if_unanswered(self, id @ (peer, ping): RequestId, request: Packet) {
        sleep(self.0.config.ping_timeout / 2).await;
        if !self.state().unanswered.contains(&id) {
            return;
        }
        let is_answered = matches!(timeout(CONNECTION_TIMEOUT, self.ask(peer, request)).await, Ok(Ok(1..)));
        let mut state = self.state();
        let is_udp_lost = state.unanswered.remove(&id) && is_answered && ping.is_some();
        if is_udp_lost && state.last_fallback_warning.is_none_or(|last| last.elapsed() >= WARN_EVERY) {
            state.last_fallback_warning = Some(Instant::now());
            tracing::warn!(%peer, "a gossip member answered over TCP but not over UDP; check the firewall");
        }
    }

    /// Returns the number of answers.
    async fn ask(&self, peer: SocketAddr, request: Packet) -> io::Result<usize> {
        let mut stream = TcpStream::connect(peer).await?;
        stream.write_all(&self.frame(request)).await?;
        let mut count = 0;
        while let Ok(answer) = self.read_frame(&mut stream).await {
            self.state().core.handle_packet(self.now(), answer);
            self.0.wake.notify_one();
            count += 1;
        }
        Ok(count)
    }

    async fn answer(self, mut stream: TcpStream) -> io::Result<()> {
        let request = self.read_frame(&mut stream).await?;
        let asker = request.from.address;
        let outputs: Vec<Output> = {
            let core = &mut self.state().core;
            core.handle_packet(self.now(), request);
            std::iter::from_fn(|| core.poll_output()).collect()
        };
        self.0.wake.notify_one();
        let mut answers = Vec::new();
        for output in outputs {
            match output {
                Output::Send { to, packet } if to == asker => answers.extend(self.frame(packet)),
                other => self.carry_out(other).await,
            }
        }
        stream.write_all(&answers).await
    }

    /// Adds this member's own state, because lost datagrams may have used up all its transmissions.
    fn frame(&self, mut packet: Packet) -> Vec<u8> {
        packet.updates.push(self.me().into());
        let sealed = self.0.cipher.seal(&packet.to_bytes());
        let length = u16::try_from(sealed.len()).expect("a datagram and one update");
        [&length.to_be_bytes()[..], &sealed].concat()
    }

    async fn read_frame(&self, stream: &mut TcpStream) -> io::Result<Packet> {
        let source = stream.peer_addr()?;
        let mut sealed = vec![0; stream.read_u16().await?.into()];
        stream.read_exact(&mut sealed).await?;
        self.open(&sealed, source).ok_or(io::ErrorKind::InvalidData.into())
    }
}

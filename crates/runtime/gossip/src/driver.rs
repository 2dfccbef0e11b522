//! The socket loop, and the handle through which a process takes part.

mod tcp;

use std::collections::HashSet;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use swim::{Config, LimitError, Member, Output, Packet, Swim};
use tokio::net::UdpSocket;
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio::time::Instant;
use types::sync::lock;
use types::{Time, Wire};

use crate::keyring::{Cipher, Keyring};

/// The longest datagram. A longer one is cut short, and then fails authentication.
const DATAGRAM_BYTES_MAX: usize = 1400;
/// Waiting datagrams are read before timers fire, so that a late process sees the acks that did arrive. This many at most,
/// so that a flood cannot stop the timers.
const BATCH_MAX: usize = 256;
/// How many gossip intervals a leaving member stays to spread the news.
const LEAVE_ROUNDS: u32 = 3;
/// The least time between warnings about rejected datagrams.
const WARN_EVERY: Duration = Duration::from_secs(60);

/// This process as a member of a gossip group. Cheap to clone.
#[derive(Clone)]
pub struct Gossip(Arc<Shared>);

/// Counts of datagrams.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Sent.
    pub sent: u64,
    /// Received and accepted.
    pub received: u64,
    /// Received, but sealed with another key or malformed.
    pub rejected: u64,
}

struct Shared {
    config: Config,
    socket: UdpSocket,
    cipher: Cipher,
    started: Instant,
    state: Mutex<DriverState>,
    /// Tells the loop that the core has had an input from elsewhere.
    wake: Notify,
    changes: watch::Sender<()>,
}

struct DriverState {
    core: Swim,
    traffic: Traffic,
    last_warning: Option<Instant>,
    /// Requests that are repeated over TCP unless a datagram answers them.
    unanswered: HashSet<tcp::RequestId>,
    last_fallback_warning: Option<Instant>,
}

impl Gossip {
    /// A member that knows only itself. Nothing happens until [`Gossip::run`] is polled.
    pub fn new(socket: UdpSocket, me: Member, keyring: &Keyring, config: Config) -> Gossip {
        let core = Swim::new(config, me, rand::random(), Time(0));
        Gossip(Arc::new(Shared {
            config,
            socket,
            cipher: Cipher::new(keyring),
            started: Instant::now(),
            state: Mutex::new(DriverState {
                core,
                traffic: Traffic::default(),
                last_warning: None,
                unanswered: HashSet::new(),
                last_fallback_warning: None,
            }),
            wake: Notify::new(),
            changes: watch::Sender::new(()),
        }))
    }

    /// Receives, probes and gossips until the future is dropped.
    pub fn run(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            let mut fallbacks = JoinSet::new();
            loop {
                self.receive_waiting();
                let (outputs, deadline) = self.advance();
                for output in outputs {
                    self.schedule_fallback(&output, &mut fallbacks);
                    self.carry_out(output).await;
                }
                tokio::select! {
                    _ = self.0.socket.readable() => {}
                    () = self.0.wake.notified() => {}
                    () = tokio::time::sleep_until(deadline) => {}
                }
                // `readable` does not yield while datagrams keep coming.
                tokio::task::yield_now().await;
            }
        })
    }

    /// Sets the addresses to join through.
    pub fn set_seeds(&self, seeds: Vec<SocketAddr>) {
        self.state().core.set_seeds(seeds);
        self.0.wake.notify_one();
    }

    /// Publishes metadata, unless it is unchanged.
    ///
    /// # Errors
    /// It is beyond the limit.
    pub fn set_metadata(&self, metadata: Bytes) -> Result<(), LimitError> {
        let core = &mut self.state().core;
        if core.me().metadata != metadata {
            core.set_metadata(metadata)?;
            self.0.wake.notify_one();
        }
        Ok(())
    }

    /// See [`Swim::set_refutation_metadata`].
    ///
    /// # Errors
    /// It is beyond the limit.
    pub fn set_refutation_metadata(&self, metadata: Bytes) -> Result<(), LimitError> {
        self.state().core.set_refutation_metadata(metadata)
    }

    /// Tells the group that this member stops, and waits while that spreads.
    pub async fn leave(&self) {
        self.state().core.leave();
        self.0.wake.notify_one();
        tokio::time::sleep(self.0.config.gossip_interval * LEAVE_ROUNDS).await;
    }

    /// This member.
    pub fn me(&self) -> Member {
        self.state().core.me().clone()
    }

    /// The other members by name, including the dead and departed.
    pub fn others(&self) -> Vec<Member> {
        self.state().core.others().cloned().collect()
    }

    /// The other member of that name.
    pub fn other(&self, name: &str) -> Option<Member> {
        self.state().core.other(name).cloned()
    }

    /// Is marked as changed whenever [`Gossip::others`] changes.
    pub fn changes(&self) -> watch::Receiver<()> {
        self.0.changes.subscribe()
    }

    /// See [`Swim::name_conflict`].
    pub fn name_conflict(&self) -> Option<SocketAddr> {
        self.state().core.name_conflict()
    }

    /// See [`Swim::health_score`].
    pub fn health_score(&self) -> u32 {
        self.state().core.health_score()
    }

    /// The datagrams so far.
    pub fn traffic(&self) -> Traffic {
        self.state().traffic
    }
}

impl Gossip {
    fn state(&self) -> MutexGuard<'_, DriverState> {
        lock(&self.0.state)
    }

    fn now(&self) -> Time {
        Time(0) + self.0.started.elapsed()
    }

    fn receive_waiting(&self) {
        let mut buffer = [0; DATAGRAM_BYTES_MAX];
        for _ in 0..BATCH_MAX {
            let Ok((length, source)) = self.0.socket.try_recv_from(&mut buffer) else { return };
            if let Some(packet) = self.open(&buffer[..length], source) {
                let mut state = self.state();
                if let Some(request) = tcp::answered_by(&packet) {
                    state.unanswered.remove(&request);
                }
                state.core.handle_packet(self.now(), packet);
            }
        }
    }

    fn open(&self, sealed: &[u8], source: SocketAddr) -> Option<Packet> {
        let packet = self.0.cipher.open(sealed).and_then(|packet| Packet::from_bytes(packet.into()).ok());
        match packet {
            Some(_) => self.state().traffic.received += 1,
            None => self.state().reject(source),
        }
        packet
    }

    /// Fires the timers that are due. Returns what there is to do, and when to come back.
    fn advance(&self) -> (Vec<Output>, Instant) {
        let core = &mut self.state().core;
        core.handle_timeout(self.now());
        let outputs = std::iter::from_fn(|| core.poll_output()).collect();
        (outputs, self.0.started + core.next_timeout().since(Time(0)))
    }

    async fn carry_out(&self, output: Output) {
        match output {
            Output::Send { to, packet } => {
                match self.0.socket.send_to(&self.0.cipher.seal(&packet.to_bytes()), to).await {
                    Ok(_) => self.state().traffic.sent += 1,
                    // The same as a lost datagram, which the protocol expects.
                    Err(error) => tracing::debug!(%to, %error, "cannot send a gossip datagram"),
                }
            }
            Output::Changed(Member { name, address, state, incarnation, .. }) => {
                tracing::info!(?name, %address, state = state.name(), incarnation, "gossip member changed");
                self.0.changes.send_replace(());
            }
        }
    }
}

impl DriverState {
    fn reject(&mut self, source: SocketAddr) {
        self.traffic.rejected += 1;
        if self.last_warning.is_none_or(|last| last.elapsed() >= WARN_EVERY) {
            self.last_warning = Some(Instant::now());
            tracing::warn!(%source, "dropping gossip datagrams that cannot be read; do all machines have the same key?");
        }
    }
}

#[cfg(test)]
mod tests {
    use swim::{PACKET_BYTES_MAX, State};

    use super::*;

    const OTHER_KEY: &str = "AQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQEBAQE=";

    async fn start(name: &str, keyring: &Keyring, seed: Option<&Gossip>) -> Gossip {
        let socket = UdpSocket::bind("127.0.0.1:0").await.unwrap();
        let me = Member::new(name, socket.local_addr().unwrap(), Bytes::new()).unwrap();
        let gossip = Gossip::new(socket, me, keyring, Config::LAN);
        gossip.set_seeds(seed.iter().map(|seed| seed.me().address).collect());
        tokio::spawn(gossip.clone().run());
        gossip
    }

    async fn eventually(holds: impl Fn() -> bool) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while !holds() {
            assert!(Instant::now() < deadline, "the condition never held");
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    #[sim_test::test]
    async fn joining_metadata_and_leaving_spread_over_udp() {
        let a = start("a", &Keyring::public(), None).await;
        let b = start("b", &Keyring::public(), Some(&a)).await;
        let c = start("c", &Keyring::public(), Some(&a)).await;
        c.set_metadata("zone=1".into()).unwrap();
        eventually(|| b.other("c").is_some_and(|c| c.metadata == "zone=1")).await;
        c.leave().await;
        eventually(|| b.other("c").is_some_and(|c| c.state == State::Left)).await;
    }

    #[sim_test::test]
    async fn a_member_with_another_key_gets_no_answer() {
        let a = start("a", &Keyring::public(), None).await;
        let stranger = start("stranger", &OTHER_KEY.parse().unwrap(), Some(&a)).await;
        eventually(|| a.traffic().rejected > 0).await;
        assert_eq!((a.traffic().sent, a.others(), stranger.others()), (0, vec![], vec![]));
    }

    #[sim_test::test]
    async fn members_that_get_no_datagram_join_and_probe_over_tcp() {
        let mut members: Vec<Gossip> = Vec::new();
        let mut unread = Vec::new();
        while members.len() < 2 {
            let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
            let address = listener.local_addr().unwrap();
            let Ok(socket) = UdpSocket::bind(address).await else { continue };
            unread.push(socket);
            let me = Member::new(["a", "b"][members.len()], address, Bytes::new()).unwrap();
            let elsewhere = UdpSocket::bind("127.0.0.1:0").await.unwrap();
            let config = Config { exchange_interval: Duration::from_secs(86_400), ..Config::LAN };
            let gossip = Gossip::new(elsewhere, me, &Keyring::public(), config);
            gossip.set_seeds(members.iter().map(|seed| seed.me().address).collect());
            tokio::spawn(gossip.clone().run());
            tokio::spawn(gossip.clone().serve_tcp(listener));
            members.push(gossip);
        }
        let (a, b) = (&members[0], &members[1]);
        eventually(|| b.other("a").is_some()).await;
        b.set_metadata("zone=1".into()).unwrap();
        eventually(|| a.other("b").is_some_and(|b| b.metadata == "zone=1" && b.state == State::Alive)).await;
    }

    #[test]
    fn the_longest_packet_fits_into_a_datagram() {
        assert!(Cipher::new(&Keyring::public()).seal(&[0; PACKET_BYTES_MAX]).len() <= DATAGRAM_BYTES_MAX);
    }
}

//! A client that keeps time as the Java client does: it pings after a third of its timeout, and gives up a connection after two thirds.

use std::time::Duration;

use bytes::Bytes;
use sim_kernel::Violation;
use sim_kernel::random::millis_between;
use types::{NodeId, Rng, Time};
use zookeeper_machine::protocol::{
    ConnectRequest, ConnectResponse, EVENT_XID, ErrorCode, PING_XID, Reply, Request, SessionId, Zxid,
};
use zookeeper_machine::{ConnectionId, TIMEOUT_MS_MIN};

use super::session::{Session, malformed};
use super::workload::{Call, packet};
use crate::Statistics;

const TIMEOUT_MS: u64 = TIMEOUT_MS_MIN as u64;
const PING_AFTER: Duration = Duration::from_millis(TIMEOUT_MS / 3);
const GIVE_UP_AFTER: Duration = Duration::from_millis(2 * TIMEOUT_MS / 3);
const IN_FLIGHT_MAX: usize = 6;

/// What all clients have done.
#[derive(Default)]
pub(super) struct Traffic {
    pub requests: usize,
    /// The number of the latest write that was answered.
    pub answered_write: Option<usize>,
    pub highest_zxid: Zxid,
}

/// What a client works with in one step.
pub(super) struct Turn<'a> {
    /// The true time.
    pub now: Time,
    pub rng: &'a mut Rng,
    pub traffic: &'a mut Traffic,
    pub statistics: &'a mut Statistics,
}

#[derive(Default)]
pub(super) struct Client {
    session: Option<Session>,
    link: Option<Link>,
    /// It does not connect before this.
    absent_until: Time,
    /// It only pings before this.
    idle_until: Time,
    /// It takes its session to be alive before this.
    trusts_until: Time,
    /// It has asked to close its session.
    is_closing: bool,
}

struct Link {
    node: NodeId,
    connection: ConnectionId,
    is_greeted: bool,
    heard: Time,
    sent: Time,
}

impl Client {
    pub fn is_on(&self, connection: ConnectionId) -> bool {
        self.link.as_ref().is_some_and(|link| link.connection == connection)
    }

    /// Whether it may still act as the owner of `session`'s ephemeral nodes.
    pub fn relies_on(&self, session: SessionId, now: Time) -> bool {
        self.session.as_ref().is_some_and(|own| own.id == session)
            && !self.is_closing
            && now < self.trusts_until
    }

    pub fn has_asked_to_close(&self, session: SessionId) -> bool {
        self.is_closing && self.session.as_ref().is_some_and(|own| own.id == session)
    }

    /// Gives up a connection that is silent, or whose member is down. Returns whether it wants a new one.
    pub fn wants_connection(&mut self, turn: &mut Turn<'_>, is_up: impl Fn(NodeId) -> bool) -> bool {
        if self.link.as_ref().is_some_and(|link| !is_up(link.node) || turn.now >= link.heard + GIVE_UP_AFTER)
        {
            self.disconnect(turn);
        }
        self.link.is_none() && turn.now >= self.absent_until
    }

    /// Returns the handshake.
    pub fn connect(&mut self, node: NodeId, connection: ConnectionId, now: Time) -> Bytes {
        self.link = Some(Link { node, connection, is_greeted: false, heard: now, sent: now });
        let session = self.session.as_ref();
        let request = ConnectRequest {
            last_zxid: session.map_or(0, |session| session.zxid),
            timeout_ms: TIMEOUT_MS_MIN,
            session: session.map_or(0, |session| session.id),
            password: Some(session.map(|session| session.password).unwrap_or_default()),
            read_only: None,
        };
        packet(|out| request.encode(out))
    }

    pub fn disconnect(&mut self, turn: &mut Turn<'_>) {
        self.link = None;
        turn.statistics.unknown += self.session.as_mut().map_or(0, Session::lose_connection);
    }

    /// Returns the packets to send. It may have left the connection afterwards.
    pub fn act(&mut self, turn: &mut Turn<'_>) -> Vec<Bytes> {
        let Some(Link { is_greeted: true, heard, sent, .. }) = self.link else { return Vec::new() };
        if turn.now >= heard + GIVE_UP_AFTER {
            self.disconnect(turn);
            return Vec::new();
        }
        let is_busy =
            self.is_closing || self.session.as_ref().is_some_and(|it| it.in_flight() >= IN_FLIGHT_MAX);
        if is_busy || turn.now < self.idle_until {
            return self.ping(turn.now, sent).into_iter().collect();
        }
        let mut packets = Vec::new();
        match turn.rng.below(1_000) {
            0..2 => packets.extend(self.send(turn, Call::Close)),
            2..4 => {
                self.absent_until = turn.now + millis_between(turn.rng, TIMEOUT_MS / 2, 2 * TIMEOUT_MS);
                self.disconnect(turn);
            }
            4..12 => self.idle_until = turn.now + millis_between(turn.rng, 1, TIMEOUT_MS),
            12..32 => {
                packets = self.send_some(turn);
                self.disconnect(turn);
            }
            32..200 => packets = self.send_some(turn),
            _ => packets.extend(self.ping(turn.now, sent)),
        }
        packets
    }

    /// Returns the packet to send in response, if any.
    pub fn receive(&mut self, turn: &mut Turn<'_>, packet: &[u8]) -> Result<Option<Bytes>, Violation> {
        let Some(link) = &mut self.link else { return Ok(None) };
        link.heard = turn.now;
        if !std::mem::replace(&mut link.is_greeted, true) {
            return Ok(self.on_greeting(turn, ConnectResponse::decode(packet).map_err(malformed)?));
        }
        let reply = Reply::decode(packet).map_err(malformed)?;
        if reply.error == ErrorCode::SessionMoved as i32 {
            self.disconnect(turn);
            return Ok(None);
        }
        self.trusts_until = turn.now + GIVE_UP_AFTER;
        let Some(session) = &mut self.session else { return Ok(None) };
        match reply.xid {
            PING_XID => {}
            EVENT_XID => {
                turn.statistics.increase("watch_events", 1);
                session.on_event(reply)?;
            }
            _ => {
                let answered = session.on_reply(reply)?;
                turn.statistics.answered += 1;
                turn.traffic.highest_zxid = turn.traffic.highest_zxid.max(session.zxid);
                if answered.call.is_write() {
                    turn.traffic.answered_write = turn.traffic.answered_write.max(Some(answered.number));
                }
            }
        }
        Ok(None)
    }

    fn on_greeting(&mut self, turn: &mut Turn<'_>, response: ConnectResponse) -> Option<Bytes> {
        if response.session == 0 {
            self.disconnect(turn);
            (self.session, self.is_closing) = (None, false);
            return None;
        }
        self.trusts_until = turn.now + GIVE_UP_AFTER;
        let Some(session) = &self.session else {
            self.session = Some(Session::new(response.session, response.password));
            return None;
        };
        turn.statistics.increase("sessions_resumed", 1);
        let first = if self.is_closing { Call::Close } else { session.restore_watches() };
        self.send(turn, first)
    }

    fn ping(&mut self, now: Time, sent: Time) -> Option<Bytes> {
        let link = self.link.as_mut().filter(|_| now >= sent + PING_AFTER)?;
        link.sent = now;
        Some(packet(|out| Request::Ping.encode(PING_XID, out)))
    }

    fn send_some(&mut self, turn: &mut Turn<'_>) -> Vec<Bytes> {
        let draw = |_| {
            let call = Call::draw(turn.rng, turn.traffic.requests as u64, turn.traffic.highest_zxid);
            self.send(turn, call)
        };
        (0..3).filter_map(draw).collect()
    }

    fn send(&mut self, turn: &mut Turn<'_>, call: Call) -> Option<Bytes> {
        self.link.as_mut()?.sent = turn.now;
        self.is_closing |= matches!(call, Call::Close);
        turn.traffic.requests += 1;
        Some(self.session.as_mut()?.send(turn.traffic.requests - 1, call))
    }
}

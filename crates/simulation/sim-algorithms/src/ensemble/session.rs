//! What a client knows of its session, and the checks of SessionOrder and WatchBeforeData on what it receives.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use bytes::Bytes;
use sim_kernel::Violation;
use zookeeper_machine::protocol::{ErrorCode, Malformed, Password, Reply, SessionId, Stat, Zxid};

use super::workload::Call;

const OK: i32 = 0;
const NO_NODE: i32 = ErrorCode::NoNode as i32;
const NODE_EXISTS: i32 = ErrorCode::NodeExists as i32;

pub(super) struct Session {
    pub id: SessionId,
    pub password: Password,
    /// The highest that it has seen in a reply.
    pub zxid: Zxid,
    next_xid: i32,
    /// Requests on the current connection that are not answered yet.
    pending: VecDeque<Sent>,
    /// What its own node may hold after the answered requests; `None` is no node. There are several after a lost connection.
    own: BTreeSet<Option<u64>>,
    /// The watches that have not fired, each with the mzxid that the node had; `None` is no node.
    watches: BTreeMap<&'static str, Option<Zxid>>,
}

pub(super) struct Sent {
    /// Among the requests of all clients.
    pub number: usize,
    pub call: Call,
    xid: i32,
}

impl Session {
    pub fn new(id: SessionId, password: Password) -> Session {
        let own = BTreeSet::from([None]);
        Session {
            id,
            password,
            zxid: 0,
            next_xid: 0,
            pending: VecDeque::new(),
            own,
            watches: BTreeMap::new(),
        }
    }

    pub fn in_flight(&self) -> usize {
        self.pending.len()
    }

    /// Returns the packet.
    pub fn send(&mut self, number: usize, call: Call) -> Bytes {
        self.next_xid += 1;
        let packet = call.packet(self.id, self.next_xid);
        self.pending.push_back(Sent { number, call, xid: self.next_xid });
        packet
    }

    /// The first request on a new connection.
    pub fn restore_watches(&self) -> Call {
        let (data, exist) = self.watches.keys().partition(|path| self.watches[*path].is_some());
        Call::SetWatches { zxid: self.zxid, data, exist }
    }

    /// Each unanswered write may take effect, but not after the next handshake. Returns their number.
    pub fn lose_connection(&mut self) -> u64 {
        let lost = std::mem::take(&mut self.pending);
        for Sent { call, .. } in &lost {
            match *call {
                Call::CreateOwn(number) if self.own.contains(&None) => self.own.extend([Some(number)]),
                Call::SetOwn(number) if self.own.iter().any(Option::is_some) => {
                    self.own.extend([Some(number)])
                }
                _ => {}
            }
        }
        lost.len() as u64
    }

    pub fn on_event(&mut self, mut event: Reply<'_>) -> Result<(), Violation> {
        let (_kind, _state) = (event.body.int(), event.body.int());
        let path = event.body.string().map_err(malformed)?;
        match self.watches.remove(&*path) {
            Some(_) => Ok(()),
            None => Err(self
                .violates("WatchBeforeData", format!("gets an event for {path}, which it does not watch"))),
        }
    }

    /// Returns the request that is answered.
    pub fn on_reply(&mut self, mut reply: Reply<'_>) -> Result<Sent, Violation> {
        let Some(sent) = self.pending.pop_front().filter(|sent| sent.xid == reply.xid) else {
            return Err(self.violates("SessionOrder", format!("gets the reply {} out of turn", reply.xid)));
        };
        let least = if let Call::Sync(highest) = sent.call { highest.max(self.zxid) } else { self.zxid };
        if reply.zxid < least {
            let detail = format!("gets the zxid {} for {:?}, below {least}", reply.zxid, sent.call);
            return Err(self.violates("SessionOrder", detail));
        }
        self.zxid = reply.zxid;
        match (&sent.call, reply.error) {
            (Call::CreateOwn(number), OK) => {
                self.observe_own(&sent, |old| old.is_none().then_some(Some(*number)))?
            }
            (Call::CreateOwn(_), NODE_EXISTS) => self.observe_own(&sent, |old| old.and(Some(old)))?,
            (Call::SetOwn(number), OK) => self.observe_own(&sent, |old| old.and(Some(Some(*number))))?,
            (Call::SetOwn(_) | Call::GetOwn, NO_NODE) => {
                self.observe_own(&sent, |old| old.is_none().then_some(None))?
            }
            (Call::GetOwn, OK) => {
                let data = reply.body.buffer().map_err(malformed)?;
                let found = data.and_then(|data| data.try_into().ok()).map(u64::from_be_bytes);
                self.observe_own(&sent, |old| (old == found).then_some(old))?;
            }
            (Call::Create(path) | Call::Set(path), OK) => {
                self.observe_shared(path, Some(reply.zxid), false)?
            }
            (Call::Delete(path), OK | NO_NODE) | (Call::Set(path), NO_NODE) => {
                self.observe_shared(path, None, false)?
            }
            (Call::Exists { path, watch }, NO_NODE) => self.observe_shared(path, None, *watch)?,
            (Call::Exists { path, watch }, OK) => {
                let stat = Stat::decode(&mut reply.body).map_err(malformed)?;
                self.observe_shared(path, Some(stat.mzxid), *watch)?;
            }
            (Call::Create(_), NODE_EXISTS) | (Call::SetWatches { .. } | Call::Sync(_) | Call::Close, OK) => {}
            (call, error) => {
                return Err(self.violates("NoErrors", format!("gets the error {error} for {call:?}")));
            }
        }
        Ok(sent)
    }

    /// `next` maps a value of its own node to the one after the request, or to `None` if the reply rules that value out.
    fn observe_own(
        &mut self,
        sent: &Sent,
        next: impl Fn(Option<u64>) -> Option<Option<u64>>,
    ) -> Result<(), Violation> {
        let possible: BTreeSet<_> = self.own.iter().copied().filter_map(next).collect();
        if possible.is_empty() {
            let detail =
                format!("gets a reply to {:?} that fits none of its node's values {:?}", sent.call, self.own);
            return Err(self.violates("SessionOrder", detail));
        }
        self.own = possible;
        Ok(())
    }

    fn observe_shared(
        &mut self,
        path: &'static str,
        mzxid: Option<Zxid>,
        watch: bool,
    ) -> Result<(), Violation> {
        if let Some(watched) = self.watches.get(path).filter(|watched| **watched != mzxid) {
            let detail =
                format!("sees {path} change from the mzxid {watched:?} to {mzxid:?} before its watch fires");
            return Err(self.violates("WatchBeforeData", detail));
        }
        if watch {
            self.watches.insert(path, mzxid);
        }
        Ok(())
    }

    fn violates(&self, check: &'static str, what: String) -> Violation {
        Violation { check, detail: format!("session {:#x} {what}", self.id) }
    }
}

pub(super) fn malformed(error: Malformed) -> Violation {
    Violation { check: "NoErrors", detail: format!("a client gets a malformed packet: {error}") }
}

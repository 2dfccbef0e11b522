//! A link of a fixed rate to the store, which the uploads of all clusters share evenly.

use std::collections::BTreeMap;
use std::time::Duration;

use recovery_core::archive::writer::{AttemptId, UploadId};
use types::{NodeId, Time};

use super::leader::REQUEST_TIMEOUT;
use super::store::{FILE_BYTES, Object, Request};
use super::{Archive, Env, STORE, Timer};

/// What a log entry stands for on this link.
pub(super) const ENTRY_BYTES: u64 = 64 << 10;
const TICKS_PER_SECOND: u32 = 20;

#[derive(Default)]
pub(super) struct Link {
    pub is_down: bool,
    pub sent_bytes: u64,
    bytes_per_second: u64,
    flows: Vec<Flow>,
    /// By the leader's term and the upload, the most that any one attempt has sent.
    furthest: BTreeMap<(u64, UploadId), u64>,
}

/// An attempt that is being sent.
pub(super) struct Flow {
    pub node: NodeId,
    pub term: u64,
    pub attempt: AttemptId,
    pub request_id: u64,
    pub request: Request,
    pub bytes: u64,
    pub sent_bytes: u64,
    pub moved: Time,
}

impl Link {
    /// What it would have carried if no byte had been sent twice.
    pub fn needed_bytes(&self) -> u64 {
        self.furthest.values().sum()
    }
}

impl Archive {
    pub(super) fn narrow_link(&mut self, env: &mut Env, bytes_per_second: u64) {
        self.link = Some(Link { bytes_per_second, ..Link::default() });
        self.tick_link(env);
    }

    pub(super) fn widen_link(&mut self, env: &mut Env) {
        for flow in self.link.take().into_iter().flat_map(|link| link.flows) {
            self.transmit(env, flow);
        }
    }

    pub(super) fn size_of(&self, object: &Object) -> u64 {
        let (Object::Log(segment, _), Some(_)) = (object, &self.link) else { return FILE_BYTES };
        FILE_BYTES + ENTRY_BYTES * segment.blocks.iter().map(|(_, records)| records.len() as u64).sum::<u64>()
    }

    /// Queues what is left of a flow. Without a narrow link it leaves at once.
    pub(super) fn transmit(&mut self, env: &mut Env, flow: Flow) {
        if !self.is_awaited(flow.node, flow.request_id) {
            return;
        }
        match self.link.as_mut().filter(|_| flow.sent_bytes < flow.bytes) {
            Some(link) => link.flows.push(flow),
            None => {
                self.dispatch(env, flow.node, flow.request_id, flow.request);
                self.on_sent(env, flow.node, flow.attempt, flow.bytes);
            }
        }
    }

    pub(super) fn tick_link(&mut self, env: &mut Env) {
        let Some(link) = &mut self.link else { return };
        env.set_timer(STORE, env.now() + Duration::from_secs(1) / TICKS_PER_SECOND, Timer::Link);
        let mut flows = std::mem::take(&mut link.flows);
        // What a short flow leaves of its share goes to the others.
        flows.sort_by_key(|flow| flow.bytes - flow.sent_bytes);
        let mut room = if link.is_down { 0 } else { link.bytes_per_second / u64::from(TICKS_PER_SECOND) };
        for (sharing, flow) in (1..=flows.len() as u64).rev().zip(&mut flows) {
            let bytes = (room / sharing).min(flow.bytes - flow.sent_bytes);
            room -= bytes;
            link.sent_bytes += bytes;
            flow.sent_bytes += bytes;
            flow.moved = if bytes > 0 { env.now() } else { flow.moved };
            let furthest = link.furthest.entry((flow.term, flow.attempt.upload)).or_default();
            *furthest = flow.sent_bytes.max(*furthest);
        }
        for flow in flows {
            let is_under_way =
                (1..flow.bytes).contains(&flow.sent_bytes) && self.is_awaited(flow.node, flow.request_id);
            if env.now().since(flow.moved) >= REQUEST_TIMEOUT {
                self.on_reply(env, flow.node, flow.request_id, None);
            } else if flow.moved == env.now() && is_under_way {
                self.on_sent(env, flow.node, flow.attempt, flow.sent_bytes);
            }
            self.transmit(env, flow);
        }
    }
}

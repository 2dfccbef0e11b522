//! Each node's client. It has one request open at a time, and those of the schedule come before its own.

use std::time::Duration;

use anti_entropy::{RequestError, RequestId, Response};
use event_schema::{Details, Kind, OpId, Stamp};
use sim_kernel::Violation;
use types::{NodeId, Time};

use super::{Env, Eventual, Process, Timer};
use crate::environment::index;
use crate::eventual::inspector::values_of;
use crate::eventual::workload::{CART, Call};

/// The client's request in progress.
pub(super) struct Pending {
    pub number: u64,
    call: Call,
    began: Time,
    is_scheduled: bool,
}

/// A blind reset. The oracle must know when its writer can get it, since it removes what the writer holds then.
#[derive(Clone, Copy, PartialEq)]
pub(super) struct Reset {
    request: u64,
    pub key: &'static str,
}

impl Pending {
    fn reset(&self) -> Option<Reset> {
        self.call.is_blind_reset.then_some(Reset { request: self.number, key: self.call.key })
    }
}

impl Process {
    /// The resets that its core may still hand to a writer.
    pub(super) fn open_resets(&self) -> Vec<Reset> {
        self.held_resets.iter().copied().chain(self.pending.as_ref().and_then(Pending::reset)).collect()
    }
}

impl Eventual {
    pub(super) fn schedule_client(&mut self, env: &mut Env, node: NodeId) {
        let think_time = Duration::from_millis(self.hosts[index(node)].client.think_time());
        env.set_timer(node, env.now() + think_time, Timer::Client);
    }

    pub(super) fn send_random_request(&mut self, env: &mut Env, node: NodeId) {
        if !self.has_clients {
            return;
        }
        if !self.membership().contains(node) || self.process(node).pending.is_some() {
            return self.schedule_client(env, node);
        }
        let client = &mut self.hosts[index(node)].client;
        let call = match self.setup.uses_all_requests {
            true => client.next_call_with_deltas(self.requests + 1, env.now(), self.setup.has_late_writes),
            false => client.next_call(self.requests + 1),
        };
        env.cause = Stamp::NONE;
        self.send_request(env, node, call, false);
    }

    pub(super) fn send_scheduled_request(&mut self, env: &mut Env, node: NodeId) {
        if self.process(node).pending.is_none()
            && self.membership().contains(node)
            && let Some(scheduled) = self.process(node).scheduled.pop_front()
        {
            let call = self.hosts[index(node)].client.scheduled_call(scheduled);
            self.send_request(env, node, call, true);
        }
    }

    fn send_request(&mut self, env: &mut Env, node: NodeId, call: Call, is_scheduled: bool) {
        self.requests += 1;
        let number = self.requests;
        env.cause = env.record(None, Kind::Invoke, || {
            let details = Details::named(call.verb()).peer(node).op(OpId(number)).field("key", call.key);
            match &call.adds {
                _ if !is_scheduled => details,
                Some(value) => details
                    .field("value", String::from_utf8_lossy(value).into_owned())
                    .field("scheduled", true),
                None => details.field("scheduled", true),
            }
        });
        self.oracle.on_sent(node, &call);
        if let (Some(inspector), CART, Some(value)) = (&mut self.inspector, call.key, &call.adds) {
            inspector.on_write(node, value.clone());
        }
        let request = call.request();
        self.process(node).pending = Some(Pending { number, call, began: env.now(), is_scheduled });
        self.step(env, node, |core, now| core.submit(now, RequestId(number), request));
    }

    pub(super) fn on_reply(&mut self, env: &mut Env, node: NodeId, result: Result<Response, RequestError>) {
        let pending = self.process(node).pending.take().expect("one reply to each request");
        let details = match result {
            Ok(response) => {
                env.statistics.answered += 1;
                let verdict = self.on_answer(env, &pending, &response);
                self.violation = self.violation.take().or(verdict.err());
                self.hosts[index(node)].client.learn(pending.call.key, &response);
                if let (Some(inspector), CART) = (&mut self.inspector, pending.call.key) {
                    inspector.on_answer(node, &response.record);
                }
                match pending.is_scheduled && pending.call.update.is_none() {
                    true => Details::named("ok").field("values", values_of(&response.record)),
                    false => Details::named("ok"),
                }
            }
            Err(RequestError::Unknown { .. }) => {
                env.statistics.unknown += 1;
                match pending.reset() {
                    Some(reset) if self.process(node).unsynced.is_some() => {
                        self.process(node).held_resets.push(reset)
                    }
                    Some(reset) => self.oracle.on_reset_abandoned(reset.key),
                    None => {}
                }
                Details::named("unknown")
            }
            Err(_) => {
                env.statistics.increase("refused", 1);
                self.oracle.on_refused(&pending.call);
                Details::named("refused")
            }
        };
        env.record(None, Kind::Return, || details.op(OpId(pending.number)));
        if !pending.is_scheduled {
            self.schedule_client(env, node);
        }
        if !self.process(node).scheduled.is_empty() {
            env.set_timer(node, env.now(), Timer::Scheduled);
        }
    }

    fn on_answer(
        &mut self,
        env: &mut Env,
        Pending { call, began, .. }: &Pending,
        response: &Response,
    ) -> Result<(), Violation> {
        env.statistics.increase("with_siblings", (response.record.siblings().len() > 1).into());
        if self.checks_reads && call.update.is_none() {
            env.statistics.increase("quorum_reads", 1);
            self.oracle.check_quorum_read(call, &response.record, *began, env.now())?;
        } else if self.checks_reads {
            self.oracle.on_quorum_write(call, *began, env.now());
        }
        env.statistics.increase("resets", call.is_blind_reset.into());
        self.oracle.on_answered(env.now(), call, response)
    }
}

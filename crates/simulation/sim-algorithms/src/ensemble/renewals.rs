//! Tells the leader which sessions a member has heard from, over the faulty network.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use consensus::{Consensus, ReadLevel, SubmitRequest};
use state_machine::{LeaderTimers, StateMachine};
use types::{NodeId, Time};
use zookeeper_machine::{RENEWAL_INTERVAL, Renewal};

use crate::replicated::{self, Context, Replica, Service};

/// A member that gets no answer for this long closes its connections.
const GIVE_UP_AFTER: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub(crate) enum Message {
    Renew { id: u64, question: Bytes },
    Renewed { id: u64, answer: Bytes },
}

#[derive(Default)]
pub(super) struct Renewals {
    next_at: Time,
    unanswered: Option<Unanswered>,
    /// Questions that wait until this member's leadership is confirmed, by the ticket of that read.
    confirming: BTreeMap<u64, (NodeId, u64, Bytes)>,
}

struct Unanswered {
    id: u64,
    renewal: Renewal,
    since: Time,
}

/// A service on which renewals can run.
pub(super) trait Znodes: Service<Machine = zookeeper_machine::Machine, Message = Message> {}

impl Renewals {
    /// Sends the next renewal, or the unanswered one again.
    pub fn tick<S: Znodes>(&mut self, replica: &mut Replica<S>, cx: &mut Context<'_, S>) {
        let (now, nodes) = (cx.now.mono, replica.state.machine().reader());
        if now < self.next_at {
            return;
        }
        self.next_at = now + RENEWAL_INTERVAL;
        if self.unanswered.take_if(|unanswered| now >= unanswered.since + GIVE_UP_AFTER).is_some() {
            nodes.drop_connections();
        }
        if self.unanswered.is_none() {
            let id = replica.rng.next_u64();
            self.unanswered = nodes.take_renewal(now).map(|renewal| Unanswered { id, renewal, since: now });
        }
        if let (Some(Unanswered { id, renewal, .. }), Some(leader)) =
            (&self.unanswered, replica.core.status().leader)
        {
            self.send(replica, cx, leader, Message::Renew { id: *id, question: renewal.question() });
        }
    }

    pub fn receive<S: Znodes>(
        &mut self,
        replica: &mut Replica<S>,
        cx: &Context<'_, S>,
        from: NodeId,
        message: Message,
    ) {
        match message {
            Message::Renew { id, question } if replica.is_leading => {
                let ticket = replica.submit(cx, SubmitRequest::Read(ReadLevel::ReadIndex));
                self.confirming.insert(ticket, (from, id, question));
            }
            Message::Renew { .. } => {}
            Message::Renewed { id, answer } => {
                if let Some(Unanswered { renewal, .. }) =
                    self.unanswered.take_if(|unanswered| unanswered.id == id)
                {
                    replica.state.machine().reader().confirm(&renewal, answer);
                }
            }
        }
    }

    pub fn completed<S: Znodes>(
        &mut self,
        replica: &mut Replica<S>,
        cx: &mut Context<'_, S>,
        ticket: u64,
        has_succeeded: bool,
    ) {
        if let Some((from, id, question)) = self.confirming.remove(&ticket)
            && has_succeeded
            && replica.is_leading
            && let Some(answer) = replica.timers.answer(cx.now, question)
        {
            self.send(replica, cx, from, Message::Renewed { id, answer });
        }
    }

    fn send<S: Znodes>(
        &mut self,
        replica: &mut Replica<S>,
        cx: &mut Context<'_, S>,
        to: NodeId,
        message: Message,
    ) {
        match to == cx.id {
            true => self.receive(replica, cx, to, message),
            false => cx.env.send(cx.id, to, replicated::Message::Service(message)),
        }
    }
}

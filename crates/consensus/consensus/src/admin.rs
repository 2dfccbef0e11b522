//! Administrative requests: membership changes and leadership transfers.
//!
//! They are never retried, because a retry could apply one twice. A caller that gets no answer must read the membership to learn the
//! outcome.
//!
//! The driver (the server or a simulator) knows a request by its *ticket*. The *core*, which is the replica's consensus logic, knows it
//! by a [`Token`].

use std::collections::BTreeMap;

use types::{NodeId, Time};

use crate::{Change, Event, Outcome, Request, Role, Token};

/// A request that is sent to the core once and never retried.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// As [`Request::Reconfigure`].
    Reconfigure(Vec<Change>),
    /// As [`Request::TransferLeadership`].
    TransferLeadership(Option<NodeId>),
}

/// The outstanding administrative requests of one [`Submitter`](crate::Submitter).
#[derive(Debug, Default)]
pub(crate) struct AdminRequests {
    /// The ticket, request and deadline of each request that has not been sent to the core yet.
    due: Vec<(u64, AdminRequest, Time)>,
    /// The requests that the core has been sent and has not answered yet.
    sent: BTreeMap<Token, Sent>,
}

#[derive(Debug)]
struct Sent {
    ticket: u64,
    deadline: Time,
    /// For a leadership transfer, its target: `Some(None)` accepts any other leader. `None` for a membership change.
    transfer: Option<Option<NodeId>>,
}

impl AdminRequests {
    pub fn is_empty(&self) -> bool {
        self.due.is_empty() && self.sent.is_empty()
    }

    #[inline]
    pub fn has_due(&self) -> bool {
        !self.due.is_empty()
    }

    pub fn submit(&mut self, ticket: u64, admin: AdminRequest, deadline: Time) {
        self.due.push((ticket, admin, deadline));
    }

    /// Returns the requests to send to the core now. The closure `token` must return a new token on each call.
    pub fn poll(&mut self, mut token: impl FnMut() -> Token) -> Vec<Request> {
        let mut requests = Vec::new();
        for (ticket, admin, deadline) in self.due.drain(..) {
            let token = token();
            let (request, transfer) = match admin {
                AdminRequest::Reconfigure(changes) => (Request::Reconfigure { token, changes }, None),
                AdminRequest::TransferLeadership(to) => (Request::TransferLeadership { token, to }, Some(to)),
            };
            self.sent.insert(token, Sent { ticket, deadline, transfer });
            requests.push(request);
        }
        requests
    }

    /// Handles an event of the core, and appends the outcomes of the requests that it completes.
    pub fn event(&mut self, event: &Event, outcomes: &mut Vec<Outcome>) {
        match event {
            Event::Reconfigured { token, at } => {
                outcomes.extend(
                    self.sent.remove(token).map(|it| Outcome::Done { ticket: it.ticket, at: Some(*at) }),
                );
            }
            Event::Refused { token, refusal } => {
                let refused = |it: Sent| Outcome::Refused { ticket: it.ticket, refusal: *refusal };
                outcomes.extend(self.sent.remove(token).map(refused));
            }
            // A transfer has no success event. It is done when this replica learns that its target leads, or any other replica if it
            // named no target.
            Event::Leadership { role, leader: Some(leader), .. } if *role != Role::Leader => {
                let is_done = |it: &Sent| it.transfer.is_some_and(|to| to.is_none_or(|to| to == *leader));
                let done = |it: &Sent| Outcome::Done { ticket: it.ticket, at: None };
                self.end(is_done, done, outcomes);
            }
            _ => {}
        }
    }

    /// Completes the requests whose deadline has passed with [`Outcome::Unknown`].
    pub fn expire(&mut self, now: Time, outcomes: &mut Vec<Outcome>) {
        self.end(|it| now >= it.deadline, |it| Outcome::Unknown { ticket: it.ticket }, outcomes);
    }

    /// Removes the sent requests that satisfy `is_over`, and appends the `outcome` of each.
    fn end(
        &mut self,
        is_over: impl Fn(&Sent) -> bool,
        outcome: impl Fn(&Sent) -> Outcome,
        outcomes: &mut Vec<Outcome>,
    ) {
        outcomes.extend(self.sent.values().filter(|it| is_over(it)).map(outcome));
        self.sent.retain(|_, it| !is_over(it));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{ChangeRefusal, Refusal};
    use types::{Epoch, Slot};

    /// Submits `admin` with ticket 7 and a deadline at time 100, and sends it under token 1.
    fn asked(admin: AdminRequest) -> AdminRequests {
        let mut admin_requests = AdminRequests::default();
        admin_requests.submit(7, admin, Time(100));
        assert_eq!(admin_requests.poll(|| Token(1)).len(), 1);
        assert!(admin_requests.poll(|| Token(2)).is_empty(), "a request is sent only once");
        admin_requests
    }

    fn outcomes(admin_requests: &mut AdminRequests, event: Event) -> Vec<Outcome> {
        let mut outcomes = Vec::new();
        admin_requests.event(&event, &mut outcomes);
        outcomes
    }

    #[test]
    fn a_change_succeeds_is_refused_or_times_out() {
        let change = || asked(AdminRequest::Reconfigure(vec![Change::Remove { node: NodeId(3) }]));
        let done = Event::Reconfigured { token: Token(1), at: Slot(9) };
        assert_eq!(outcomes(&mut change(), done), [Outcome::Done { ticket: 7, at: Some(Slot(9)) }]);
        let refusal = Refusal::Change(ChangeRefusal::LastVoter);
        let refused = Event::Refused { token: Token(1), refusal };
        assert_eq!(outcomes(&mut change(), refused), [Outcome::Refused { ticket: 7, refusal }]);
        let (mut admin_requests, mut outcomes) = (change(), Vec::new());
        admin_requests.expire(Time(99), &mut outcomes);
        assert!(outcomes.is_empty());
        admin_requests.expire(Time(100), &mut outcomes);
        assert_eq!(outcomes, [Outcome::Unknown { ticket: 7 }], "the change may still take effect");
        assert!(admin_requests.is_empty());
    }

    #[test]
    fn a_transfer_is_done_when_the_wanted_node_leads() {
        let follows = |leader| Event::Leadership {
            role: Role::Follower,
            epoch: Epoch::of(2),
            leader: Some(NodeId(leader)),
        };
        let mut admin_requests = asked(AdminRequest::TransferLeadership(Some(NodeId(3))));
        assert_eq!(outcomes(&mut admin_requests, follows(2)), [], "node 2 is not the target");
        assert_eq!(outcomes(&mut admin_requests, follows(3)), [Outcome::Done { ticket: 7, at: None }]);
        let mut admin_requests = asked(AdminRequest::TransferLeadership(None));
        assert_eq!(outcomes(&mut admin_requests, follows(2)), [Outcome::Done { ticket: 7, at: None }]);
    }
}

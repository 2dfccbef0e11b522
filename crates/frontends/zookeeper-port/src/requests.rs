//! Follows one connection's requests from their arrival to their replies, and records each.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use serving::failures::Reason;
use serving::requests::{Client, Meter, Record};
use trace_spans::TraceId;
use zookeeper_machine::ReplySummary;
use zookeeper_machine::protocol::{ErrorCode, xid_of};

use crate::failures;

/// The kinds of request, as `althing_zookeeper_requests_total` tells them apart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    Read,
    Write,
    Other,
}

/// The names that requests give themselves, the frequent ones first.
pub(crate) const OPERATIONS: [(&str, Kind); 26] = [
    ("getData", Kind::Read),
    ("exists", Kind::Read),
    ("getChildren", Kind::Read),
    ("ping", Kind::Other),
    ("setData", Kind::Write),
    ("create", Kind::Write),
    ("delete", Kind::Write),
    ("multi", Kind::Write),
    ("check", Kind::Write),
    ("setACL", Kind::Write),
    ("reconfig", Kind::Write),
    ("closeSession", Kind::Write),
    ("getACL", Kind::Read),
    ("getAllChildrenNumber", Kind::Read),
    ("getEphemerals", Kind::Read),
    ("multiRead", Kind::Read),
    ("whoAmI", Kind::Read),
    ("addWatch", Kind::Read),
    ("checkWatches", Kind::Read),
    ("removeWatches", Kind::Read),
    ("setWatches", Kind::Read),
    (CONNECT, Kind::Other),
    ("sync", Kind::Other),
    ("auth", Kind::Other),
    ("sasl", Kind::Other),
    ("unknown", Kind::Other),
];

/// The handshake.
pub(crate) const CONNECT: &str = "connect";

/// The [codes](Record::code) of a request that an ACL or a role has refused, and of one that ended without an outcome.
pub(crate) const DENIED: u16 = 1;
pub(crate) const UNAVAILABLE: u16 = 2;

/// The requests that an action answers, and so belong to its trace.
#[derive(Clone, Debug)]
pub(crate) enum Covered {
    Batch { xids: RangeInclusive<i32> },
    Named(&'static str),
}

/// The requests of one connection that have not been recorded.
pub(crate) struct Requests {
    meter: Arc<Meter>,
    /// Oldest first.
    unanswered: VecDeque<Arrival>,
    running: Option<Covered>,
    /// A reply can leave before its action has ended, and only then is it known whether the action has a trace.
    awaiting_trace: Vec<(Arrival, ReplySummary, Duration)>,
}

#[derive(Clone, Copy, Debug)]
struct Arrival {
    operation: usize,
    xid: i32,
    bytes: usize,
    /// Since the boot, like all times here.
    at: Duration,
    trace: Option<TraceId>,
}

impl Requests {
    pub(crate) fn new(meter: Arc<Meter>) -> Requests {
        Requests { meter, unanswered: VecDeque::new(), running: None, awaiting_trace: Vec::new() }
    }

    pub(crate) fn arrived(&mut self, name: &str, packet: &[u8], at: Duration) {
        let known = OPERATIONS.iter().position(|(known, _)| *known == name);
        let operation = known.expect("every request's name is among the operations");
        self.unanswered.push_back(Arrival {
            operation,
            xid: xid_of(packet),
            bytes: packet.len(),
            at,
            trace: None,
        });
    }

    pub(crate) fn action_began(&mut self, covered: Covered) {
        self.running = Some(covered);
    }

    pub(crate) fn action_ended(&mut self, trace: Option<TraceId>, client: Client<'_>) {
        let Some(covered) = self.running.take() else { return };
        if trace.is_some() {
            self.unanswered.iter_mut().filter(|it| covered.contains(it)).for_each(|it| it.trace = trace);
        }
        for (arrival, reply, at) in std::mem::take(&mut self.awaiting_trace) {
            self.record(Arrival { trace, ..arrival }, reply, at, client);
        }
    }

    pub(crate) fn answered(&mut self, reply: ReplySummary, now: Duration, client: Client<'_>) {
        // Replies keep the order of the requests, but pings overtake them.
        let position = self.unanswered.iter().position(|it| OPERATIONS[it.operation].0 == reply.name);
        let Some(arrival) = position.and_then(|position| self.unanswered.remove(position)) else { return };
        match &self.running {
            Some(covered) if covered.contains(&arrival) => self.awaiting_trace.push((arrival, reply, now)),
            _ => self.record(arrival, reply, now, client),
        }
    }

    /// The connection has ended. `failure` is why its other requests get no reply, if that is a failure.
    pub(crate) fn end(&mut self, failure: Option<&Reason>, now: Duration, client: Client<'_>) {
        self.action_ended(None, client);
        let code = if failure == Some(&failures::CONNECTION_LOSS) { UNAVAILABLE } else { 0 };
        for arrival in self.unanswered.drain(..) {
            // Clients may leave without waiting for these.
            let is_awaited = !matches!(OPERATIONS[arrival.operation].0, "ping" | "closeSession");
            let failure = failure.filter(|_| is_awaited || code == UNAVAILABLE);
            self.meter
                .record_with_trace(&Record { code, failure, ..arrival.record(now, client) }, arrival.trace);
        }
    }

    /// The memory that a burst of requests has left behind.
    pub(crate) fn capacity_bytes(&self) -> usize {
        self.unanswered.capacity() * size_of::<Arrival>()
    }

    pub(crate) fn shrink(&mut self) {
        self.unanswered.shrink_to(2 * self.unanswered.len());
    }

    fn record(&self, arrival: Arrival, reply: ReplySummary, at: Duration, client: Client<'_>) {
        let failure = reply.error.and_then(|code| failures::of_reply(reply.name, code));
        let record = Record {
            bytes_out: reply.bytes as u64,
            code: if reply.error == Some(ErrorCode::NoAuth) { DENIED } else { 0 },
            failure: failure.as_ref(),
            ..arrival.record(at, client)
        };
        self.meter.record_with_trace(&record, arrival.trace);
    }
}

impl Arrival {
    fn record<'a>(&self, now: Duration, client: Client<'a>) -> Record<'a> {
        let duration = now.saturating_sub(self.at);
        Record { bytes_in: self.bytes as u64, ..Record::new(self.operation, client, duration) }
    }
}

impl Covered {
    fn contains(&self, arrival: &Arrival) -> bool {
        match self {
            Covered::Batch { xids } => xids.contains(&arrival.xid),
            Covered::Named(name) => OPERATIONS[arrival.operation].0 == *name,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::Counters;
    use std::net::Ipv4Addr;

    #[test]
    fn a_ping_overtakes_a_slow_write_and_a_lost_connection_fails_what_is_left() {
        let meter = Counters::new("tree").meter;
        let mut requests = Requests::new(meter.clone());
        let client = Client::at(Ipv4Addr::LOCALHOST.into());
        let start = Duration::ZERO;
        let after = |ms| start + Duration::from_millis(ms);
        let reply = |name, error| ReplySummary { name, bytes: 20, error };
        for (name, xid) in [("create", 1i32), ("getData", 2), ("ping", -2), ("setData", 3)] {
            requests.arrived(name, &xid.to_be_bytes(), start);
        }

        requests.action_began(Covered::Batch { xids: 1..=1 });
        requests.answered(reply("ping", None), after(1), client);
        requests.answered(reply("create", Some(ErrorCode::NoNode)), after(30), client);
        requests.action_ended(None, client);
        requests.answered(reply("getData", Some(ErrorCode::NoNode)), after(31), client);
        requests.end(Some(&failures::CONNECTION_LOSS), after(90), client);

        let totals = meter.totals();
        let seen: Vec<_> = totals
            .iter()
            .map(|(at, it)| (meter.operation(*at), it.time().as_millis(), it.errors()))
            .collect();
        assert_eq!(seen, [("getData", 31, 0), ("ping", 1, 0), ("setData", 90, 1), ("create", 30, 1)]);
    }
}

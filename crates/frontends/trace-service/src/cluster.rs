//! Collects traces from all members, and tells them which to keep.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rpc::{Codec, Method};
use serde::{Deserialize, Serialize};
use service_kit::Host;
use trace_spans::{Filter, KeepNotice, Recorder, Summary, Trace, TraceId, TracePart};
use types::ColdSort;

const TIMEOUT: Duration = Duration::from_millis(1500);
/// For the second question of a request, if some member has not answered the first.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Notices collect for this long after each batch.
const NOTICE_PAUSE: Duration = Duration::from_millis(100);

/// The answer to a search.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TraceList {
    /// Newest first.
    pub traces: Vec<Summary>,
    /// Members that did not answer.
    pub unreachable: Vec<String>,
}

/// What one member asks another's [`Recorder`].
struct Question<Q, R> {
    method: Method<Q, R>,
    answer: fn(&Recorder, &Q) -> R,
}

const KEEP: Method<Vec<KeepNotice>, ()> = Method::new("traces.keep", Codec::JSON, Codec::JSON);
const SEARCH: Question<Filter, Vec<(u64, TraceId)>> =
    Question { method: Method::new("traces.search", Codec::JSON, Codec::JSON), answer: Recorder::search };
const SUMMARIES: Question<Vec<TraceId>, Vec<Summary>> = Question {
    method: Method::new("traces.summaries", Codec::JSON, Codec::JSON),
    answer: |recorder, ids| recorder.summaries(ids),
};
const PART: Question<TraceId, Option<TracePart>> = Question {
    method: Method::new("traces.part", Codec::JSON, Codec::JSON),
    answer: |recorder, id| recorder.part(*id),
};

struct Answers<T> {
    /// With the names of the members, this one first.
    given: Vec<(String, T)>,
    unreachable: Vec<String>,
}

#[derive(Clone)]
pub(crate) struct Cluster {
    host: Host,
    recorder: &'static Recorder,
}

impl Cluster {
    pub(crate) fn start(host: &Host, recorder: &'static Recorder) -> Cluster {
        host.serve_peers(&KEEP, move |notices| async move {
            notices.into_iter().for_each(|notice| recorder.handle_notice(notice));
            Ok(())
        });
        let cluster = Cluster { host: host.clone(), recorder };
        cluster.serve(&SEARCH);
        cluster.serve(&SUMMARIES);
        cluster.serve(&PART);
        host.spawn(serving::supervise("trace notices", cluster.clone(), Cluster::send_notices));
        cluster
    }

    /// A trace, or else the members that did not answer.
    pub(crate) async fn trace(&self, id: TraceId) -> Result<Trace, Vec<String>> {
        let Answers { given, unreachable } = self.ask(&PART, &id, TIMEOUT).await;
        let parts = given.into_iter().filter_map(|(member, part)| Some(signed(part?, &member)));
        match Trace::assemble(parts.collect()) {
            Some(trace) => Ok(Trace { unreachable, ..trace }),
            None => Err(unreachable),
        }
    }

    /// Finds the newest matches first, and then all their parts: a part that does not match may hold the root.
    pub(crate) async fn search(&self, filter: Filter) -> TraceList {
        let limit = filter.limit;
        let found = self.ask(&SEARCH, &filter, TIMEOUT).await;
        let by_start: BTreeSet<(u64, TraceId)> = found.given.into_iter().flat_map(|(_, ids)| ids).collect();
        let mut seen = BTreeSet::new();
        let newest = by_start.into_iter().rev().map(|(_, id)| id);
        // Members of an older release ignore the prefix.
        let newest = newest.filter(|id| filter.matches_id(*id) && seen.insert(*id)).take(limit);

        let timeout = if found.unreachable.is_empty() { TIMEOUT } else { SHORT_TIMEOUT };
        let parts = self.ask(&SUMMARIES, &newest.collect(), timeout).await;
        let mut merged: BTreeMap<TraceId, Summary> = BTreeMap::new();
        for part in parts.given.into_iter().flat_map(|(_, summaries)| summaries) {
            let whole = merged.remove(&part.trace_id).into_iter().fold(part, Summary::merge);
            merged.insert(whole.trace_id, whole);
        }
        let mut traces: Vec<Summary> = merged.into_values().collect();
        traces.cold_sort_by_key(|trace| Reverse(trace.start_unix_us));
        let unreachable: BTreeSet<String> = found.unreachable.into_iter().chain(parts.unreachable).collect();
        TraceList { traces, unreachable: unreachable.into_iter().collect() }
    }

    async fn send_notices(self) {
        loop {
            let notices = self.recorder.next_notices().await;
            let host = self.host.clone();
            // A silent member must not delay the next batch.
            self.host.spawn(async move { drop(host.ask_peers(&KEEP, &notices, TIMEOUT).await) });
            tokio::time::sleep(NOTICE_PAUSE).await;
        }
    }

    fn serve<Q: Send + 'static, R: 'static>(&self, question: &Question<Q, R>) {
        let (recorder, answer) = (self.recorder, question.answer);
        self.host.serve_peers(&question.method, move |request| async move { Ok(answer(recorder, &request)) });
    }

    async fn ask<Q, R>(&self, question: &Question<Q, R>, request: &Q, timeout: Duration) -> Answers<R> {
        let peers = self.host.ask_peers(&question.method, request, timeout).await;
        let own = (own_name(&self.host), (question.answer)(self.recorder, request));
        let mut answers = Answers { given: vec![own], unreachable: Vec::new() };
        for peer in peers {
            match peer.answer {
                Ok(answer) => answers.given.push((peer.name, answer)),
                Err(_) => answers.unreachable.push(peer.name),
            }
        }
        answers
    }
}

/// Names the member in the spans that it has recorded itself.
fn signed(mut part: TracePart, member: &str) -> TracePart {
    for span in part.spans.iter_mut().filter(|span| !span.is_external) {
        span.member.get_or_insert_with(|| member.to_owned());
    }
    part
}

pub(crate) fn own_name(host: &Host) -> String {
    let own = host.members().into_iter().find(|member| member.id.0 == host.member_id());
    own.map(|member| member.name).unwrap_or_default()
}

//! Collects traces from all members, and tells them which to keep.

use std::collections::BTreeSet;
use std::pin::Pin;
use std::time::Duration;

use rpc::{Codec, Method};
use serde::{Deserialize, Serialize};
use service_kit::Host;
use sim_hooks::{planted, reached};
use tokio::time::Instant;
use trace_spans::{KeepNotice, Loss, Reach, Recorder, Summary, Trace, TraceId, TracePart};

use crate::filter::{Condition, Filter};
use crate::names::{self, Operation};
use crate::search::{self, Candidates, Examination, Findings, IsVisible, Page, Search};

/// A search begins no further page after this time, and reports how far it has come.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_millis(1500);
/// For the further questions of a request, once some member has not answered.
const SHORT_TIMEOUT: Duration = Duration::from_millis(500);
/// Fetching a list of whole traces stops once they take this much memory.
const LIST_BYTES_MAX: usize = 32 << 20;
/// Or after this time.
const LIST_TIME_MAX: Duration = Duration::from_secs(10);
/// Notices collect for this long after each batch.
const NOTICE_PAUSE: Duration = Duration::from_millis(100);

/// The answer to a search.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TraceList {
    /// Newest first.
    pub traces: Vec<Summary>,
    /// Members that did not answer.
    pub unreachable: Vec<String>,
    /// How far back the search could see.
    pub reach: Reach,
}

/// What one member asks another's [`Recorder`].
struct Question<Q, R> {
    method: Method<Q, R>,
    answer: fn(&'static Recorder, Q) -> Answer<R>,
}

type Answer<R> = Pin<Box<dyn Future<Output = R> + Send>>;

const KEEP: Method<Vec<KeepNotice>, ()> = Method::new("traces.keep", Codec::JSON, Codec::JSON);
const COUNT: Question<Vec<Condition>, Vec<u64>> = Question {
    method: Method::new("traces.count", Codec::JSON, Codec::JSON),
    answer: |recorder, conditions| Box::pin(search::count(recorder, conditions)),
};
const CANDIDATES: Question<Page, Candidates> = Question {
    method: Method::new("traces.candidates", Codec::JSON, Codec::JSON),
    answer: |recorder, page| Box::pin(search::candidates(recorder, page)),
};
const EXAMINE: Question<Examination, Findings> = Question {
    method: Method::new("traces.examine", Codec::JSON, Codec::JSON),
    answer: |recorder, examination| Box::pin(async move { search::examine(recorder, &examination) }),
};
const HELD: Question<TraceId, Held> = Question {
    method: Method::new("traces.held", Codec::JSON, Codec::JSON),
    answer: |recorder, id| Box::pin(async move { Held { part: recorder.part(id), loss: recorder.loss(id) } }),
};
const SERVICES: Question<(), BTreeSet<String>> = Question {
    method: Method::new("traces.services", Codec::JSON, Codec::JSON),
    answer: |recorder, ()| Box::pin(names::services(recorder)),
};
const OPERATIONS: Question<String, BTreeSet<Operation>> = Question {
    method: Method::new("traces.operations", Codec::JSON, Codec::JSON),
    answer: |recorder, service| Box::pin(names::operations(recorder, service)),
};

/// What one member knows of a trace.
#[derive(Serialize, Deserialize)]
struct Held {
    part: Option<TracePart>,
    loss: Loss,
}

/// The names of the members that have left a question of one request unanswered.
pub(crate) type Unreachable = BTreeSet<String>;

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
        cluster.serve(&COUNT);
        cluster.serve(&CANDIDATES);
        cluster.serve(&EXAMINE);
        cluster.serve(&HELD);
        cluster.serve(&SERVICES);
        cluster.serve(&OPERATIONS);
        host.spawn(serving::supervise("trace notices", cluster.clone(), Cluster::send_notices));
        cluster
    }

    /// A trace, or else the members that did not answer.
    pub(crate) async fn trace(&self, id: TraceId) -> Result<Trace, Vec<String>> {
        let mut unreachable = Unreachable::new();
        let answers = self.ask_by_name(&HELD, id, &mut unreachable).await;
        assemble(answers, &unreachable).ok_or_else(|| Vec::from_iter(unreachable))
    }

    /// The first few of some traces: all of them, unless that takes too much memory or time. `None` stands for one that no member has.
    pub(crate) async fn traces(&self, ids: &[TraceId], unreachable: &mut Unreachable) -> Vec<Option<Trace>> {
        let deadline = Instant::now() + LIST_TIME_MAX;
        let mut traces = Vec::new();
        let mut bytes = 0;
        for id in ids {
            if bytes >= LIST_BYTES_MAX || Instant::now() >= deadline {
                break;
            }
            let answers = self.ask_reachable(&HELD, *id, unreachable).await;
            bytes +=
                answers.iter().flat_map(|(_, held)| &held.part).map(TracePart::size_bytes).sum::<usize>();
            traces.push(assemble(answers, unreachable));
        }
        traces
    }

    pub(crate) async fn services(&self, unreachable: &mut Unreachable) -> BTreeSet<String> {
        self.ask(&SERVICES, (), unreachable).await.into_iter().flatten().collect()
    }

    pub(crate) async fn operations(
        &self,
        service: String,
        unreachable: &mut Unreachable,
    ) -> BTreeSet<Operation> {
        self.ask(&OPERATIONS, service, unreachable).await.into_iter().flatten().collect()
    }

    /// The newest traces that match a filter, which may have a [`span`](Filter::span), and whether the search came to its end.
    pub(crate) async fn search_ids(
        &self,
        filter: &Filter,
        unreachable: &mut Unreachable,
    ) -> (Vec<TraceId>, bool) {
        let search = self.run_search(filter, &|_| true, unreachable).await;
        let is_whole = search.next_page().is_none();
        let (found, _) = search.finish();
        (found.iter().map(|trace| trace.trace_id).collect(), is_whole)
    }

    /// The newest visible traces that match.
    pub(crate) async fn search(&self, filter: Filter, is_visible: IsVisible<'_>) -> TraceList {
        let mut unreachable = Unreachable::new();
        let (traces, reach) = self.run_search(&filter, is_visible, &mut unreachable).await.finish();
        TraceList { traces, unreachable: Vec::from_iter(unreachable), reach }
    }

    async fn run_search<'a>(
        &self,
        filter: &'a Filter,
        is_visible: IsVisible<'a>,
        unreachable: &mut Unreachable,
    ) -> Search<'a> {
        let deadline = Instant::now() + SEARCH_TIME_MAX;
        let counts = match filter.conditions() {
            only if only.len() == 1 => Vec::new(),
            several => self.ask(&COUNT, several, unreachable).await,
        };
        let mut search = Search::new(filter, &counts, is_visible);
        while let Some(page) = search.next_page() {
            let examination = search.handle_candidates(self.ask(&CANDIDATES, page, unreachable).await);
            search.handle_findings(self.ask(&EXAMINE, examination, unreachable).await);
            if Instant::now() >= deadline {
                break;
            }
        }
        search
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
        self.host
            .serve_peers(&question.method, move |request| async move { Ok(answer(recorder, request).await) });
    }

    async fn ask<Q, R>(
        &self,
        question: &Question<Q, R>,
        request: Q,
        unreachable: &mut Unreachable,
    ) -> Vec<R> {
        self.ask_by_name(question, request, unreachable).await.into_iter().map(|(_, answer)| answer).collect()
    }

    /// The answers with the names of their members, this one first.
    async fn ask_by_name<Q, R>(
        &self,
        question: &Question<Q, R>,
        request: Q,
        unreachable: &mut Unreachable,
    ) -> Vec<(String, R)> {
        let timeout = if unreachable.is_empty() { TIMEOUT } else { SHORT_TIMEOUT };
        let peers = self.host.ask_peers(&question.method, &request, timeout).await;
        let own = (question.answer)(self.recorder, request).await;
        let mut answers = vec![(own_name(&self.host), own)];
        for peer in peers {
            match peer.answer {
                Ok(answer) => answers.push((peer.name, answer)),
                Err(_) => unreachable.extend([peer.name]),
            }
        }
        answers
    }

    /// The same for one of many questions: a member that has left one unanswered is not waited for again.
    async fn ask_reachable<Q, R>(
        &self,
        question: &Question<Q, R>,
        request: Q,
        unreachable: &mut Unreachable,
    ) -> Vec<(String, R)> {
        let mut answers = Vec::new();
        for peer in self.host.members() {
            if peer.id.0 == self.host.member_id() || unreachable.contains(&peer.name) {
                continue;
            }
            match self.host.rpc().call(peer.id, &question.method, &request, TIMEOUT).await {
                Ok(answer) => answers.push((peer.name, answer)),
                Err(_) => unreachable.extend([peer.name]),
            }
        }
        answers.insert(0, (own_name(&self.host), (question.answer)(self.recorder, request).await));
        answers
    }
}

/// `None` if no member has a span of the trace.
fn assemble(answers: Vec<(String, Held)>, unreachable: &Unreachable) -> Option<Trace> {
    let mut parts = Vec::new();
    let mut losses = Vec::new();
    for (member, Held { part, loss }) in answers {
        if loss.is_evicted {
            reached!("a trace is read after spans of it were evicted");
            planted!(EvictedSpansGoUnreported => continue);
        }
        parts.extend(part.map(|part| signed(part, &member)));
        losses.push((member, loss));
    }
    let mut trace = Trace::assemble(parts)?;
    trace.mark_gaps(&losses, unreachable.iter().cloned().collect());
    Some(trace)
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

//! While something is going on, every member asks all others for their reports and events. The one with the lowest id among those
//! that answer turns the reports into events; the others keep copies, so that any of them can take over.

use std::collections::{BTreeMap, BTreeSet};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

use anomaly_core::{Change, Event, Kind, Report};
use service_kit::PeerAnswer;
use types::ColdSort;

use crate::messages::{PROFILES, Profiles, ProfilesRequest, STATUS, Status, StatusRequest};
use crate::state::{Monitor, name_or_id, now_ms};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
/// The pause between two rounds.
const ROUND_PAUSE: Duration = Duration::from_secs(1);
/// Rounds that a member with a lower id must have missed before another reports in its place.
const MISSES_MAX: u32 = 2;
/// How often a member that has just started asks peers that do not answer.
const START_ROUNDS_MAX: usize = 10;
/// Events in one answer at most.
const EVENTS_PER_ANSWER: usize = 20;

/// What asking all peers came to. Their events have been merged.
pub(crate) struct Round {
    reports: Vec<Report>,
    /// The names of those that did not answer, by id.
    pub(crate) unanswered: BTreeMap<u64, String>,
    /// Whether a peer has events that did not fit its answer.
    pub(crate) has_more: bool,
}

impl Monitor {
    pub(crate) fn start_exchange(self: &Arc<Self>) {
        let monitor = self.clone();
        self.host.serve_peers(&STATUS, move |request| ready(Ok(monitor.status(&request))));
        let monitor = self.clone();
        self.host.serve_peers(&PROFILES, move |ProfilesRequest { users }| {
            ready(Ok(monitor.state().observer.intrusions.profiles(now_ms(), &users)))
        });
        self.host.spawn(serving::supervise("fetching monitor state", self.clone(), Self::fetch_after_start));
        self.host.spawn(serving::supervise("saving silences", self.clone(), Self::keep_silences_saved));
        self.host.spawn(serving::supervise("monitor news", self.clone(), Self::follow_news));
        self.host.spawn(serving::supervise("monitor doubts", self.clone(), Self::follow_doubts));
    }

    /// Asks every peer for its status.
    pub(crate) async fn round(&self, has_news: bool) -> Round {
        let known =
            self.state().log.events().iter().map(|event| (event.id.clone(), event.revision)).collect();
        let silences = self.state().silences.all();
        let request = StatusRequest { has_news, known, silences, routes: self.open_routes() };
        let replies = self.host.ask_peers(&STATUS, &request, ANSWER_TIMEOUT).await;
        let mut round = Round { reports: Vec::new(), unanswered: BTreeMap::new(), has_more: false };
        for PeerAnswer { id, name, answer } in replies {
            let Ok(Status { report, events, has_more, silences }) = answer else {
                round.unanswered.insert(id, name_or_id(name, id));
                continue;
            };
            self.state().log.merge(events);
            self.learn_silences(&silences);
            round.reports.push(report);
            round.has_more |= has_more;
        }
        round
    }

    /// As a round without news. An ongoing event that it learns of is followed to its end.
    pub(crate) async fn refresh(&self) -> Round {
        let round = self.round(false).await;
        if self.state().log.open().next().is_some() {
            self.news.notify_one();
        }
        round
    }

    /// Fetches the events and silences that this member missed while it was down.
    async fn fetch_after_start(self: Arc<Self>) {
        for _ in 0..START_ROUNDS_MAX {
            let round = self.refresh().await;
            if round.unanswered.is_empty() && !round.reports.is_empty() {
                return;
            }
            tokio::time::sleep(ROUND_PAUSE / 2).await;
        }
    }

    async fn follow_news(self: Arc<Self>) {
        // How many rounds in a row each peer has missed.
        let mut misses = BTreeMap::<u64, u32>::new();
        loop {
            if self.state().log.open().next().is_none() {
                let waited = tokio::time::Instant::now();
                self.news.notified().await;
                if waited.elapsed() > ROUND_PAUSE + ANSWER_TIMEOUT {
                    misses.clear();
                }
            }
            let members = self.host.members();
            let has_news = self.state().observer.has_news(now_ms(), members.len());
            let Round { reports, unanswered, has_more } = self.round(has_news).await;
            misses = unanswered
                .into_keys()
                .map(|id| (id, misses.get(&id).map_or(1, |n| n.saturating_add(1))))
                .collect();
            let mut lower = members.iter().map(|member| member.id.0).filter(|id| *id < self.host.member_id());
            // A member that has just started first fetches all events, or it would open the ongoing ones again.
            if !has_more && lower.all(|id| misses.get(&id).is_some_and(|missed| *missed >= MISSES_MAX)) {
                self.report(reports);
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
    }

    /// Asks the peers what they know of users who have done something new here.
    async fn follow_doubts(self: Arc<Self>) {
        loop {
            self.doubts.notified().await;
            let users = self.state().observer.intrusions.users_in_doubt();
            if users.is_empty() {
                continue;
            }
            let request = ProfilesRequest { users: users.clone() };
            let replies = self.host.ask_peers(&PROFILES, &request, ANSWER_TIMEOUT).await;
            let profiles: Profiles =
                replies.into_iter().filter_map(|reply| reply.answer.ok()).flatten().collect();
            self.state().observer.intrusions.judge(now_ms(), &users, &profiles);
        }
    }

    fn report(&self, mut reports: Vec<Report>) {
        let (now_ms, name, routes) = (now_ms(), self.own_name(), self.open_routes());
        let mut state = self.state();
        reports.push(state.observer.report(now_ms, &name, &routes));
        let changes = state.log.update(now_ms, &name, &reports);
        for (_, event) in changes.iter().filter(|(change, _)| *change == Change::Opened) {
            state.uncounted.insert(event.id.clone());
        }
        state.count_opened(now_ms);
        drop(state);
        changes.iter().for_each(|(change, event)| audit(*change, event));
    }

    fn status(&self, StatusRequest { has_news, known, routes, silences }: &StatusRequest) -> Status {
        if *has_news {
            self.news.notify_one();
        }
        self.learn_silences(silences);
        let (name, state) = (self.own_name(), self.state());
        let is_new = |event: &&Event| known.get(&event.id).is_none_or(|revision| *revision < event.revision);
        let mut events: Vec<_> = state.log.events().iter().rev().filter(is_new).collect();
        events.cold_sort_by_key(|event| event.ended_ms.is_some());
        // Ongoing events change in every round, so they alone are no reason to ask again.
        let has_more = events.iter().skip(EVENTS_PER_ANSWER).any(|event| !known.contains_key(&event.id));
        Status {
            report: state.observer.report(now_ms(), &name, routes),
            events: events.into_iter().take(EVENTS_PER_ANSWER).cloned().collect(),
            has_more,
            silences: state.silences.all(),
        }
    }

    /// The routes that ongoing events are about.
    fn open_routes(&self) -> Vec<String> {
        let state = self.state();
        let findings = state.log.open().flat_map(|event| &event.findings);
        findings.filter_map(|finding| finding.route.clone()).collect::<BTreeSet<_>>().into_iter().collect()
    }
}

fn audit(change: Change, event: &Event) {
    let (id, cause, summary) = (event.id.as_str(), event.cause.name(), event.summary.as_str());
    let (member, route) = (event.member.as_deref(), event.route.as_deref());
    let evidence = event.evidence.as_ref().and_then(|evidence| serde_json::to_string(evidence).ok());
    let message = match (change, event.kind) {
        (Change::Opened, Kind::Anomaly) => "anomaly detected",
        (Change::Opened, Kind::Intrusion) => "possible intrusion",
        (Change::Revised, _) => "anomaly has a likelier cause",
        (Change::Ended, _) => {
            return tracing::info!(target: "audit", event = id, cause, member, route, summary, evidence, "event ended");
        }
    };
    tracing::warn!(target: "audit", event = id, cause, member, route, summary, evidence, "{message}");
}

//! Searches traces whose parts lie on several members, in messages of bounded size.
//!
//! ```text
//!   count ─▶ the rarest condition ─▶ candidates: a page of the parts that meet it ─▶ examine: which conditions does each part meet?
//!                                         ▲───────────── until the list is full, or no part is left ─────────────┘
//! ```
//!
//! Every member answers with [`count`], [`candidates`] and [`examine`]. The one that was asked combines the answers in a [`Search`].

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use sim_hooks::{planted, reached};
use trace_spans::{PackedPart, Reach, Recorder, Scan, Summary, TraceId};
use types::ColdSort;

use crate::filter::{Condition, Filter};

/// The candidates of each page but the first, which has twice as many as the list.
const PAGE_TRACES: usize = 1000;

/// The start of a part, in microseconds since 1970, and its trace.
type Position = (u64, TraceId);
pub(crate) type Candidates = BTreeSet<Position>;
/// Whether the caller may see a trace.
pub(crate) type IsVisible<'a> = &'a (dyn Fn(&Summary) -> bool + Sync);

/// Asks for the newest parts that meet all of some conditions.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Page {
    pub(crate) conditions: Vec<Condition>,
    pub(crate) before: Option<Position>,
    pub(crate) count: usize,
}

/// Asks which conditions the parts of some traces meet.
#[derive(Serialize, Deserialize)]
pub(crate) struct Examination {
    conditions: Vec<Condition>,
    trace_ids: Vec<TraceId>,
}

/// One member's answer to an [`Examination`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Findings {
    parts: Vec<Finding>,
    reach: Reach,
}

#[derive(Serialize, Deserialize)]
struct Finding {
    summary: Summary,
    /// For each condition.
    is_met: Vec<bool>,
}

pub(crate) struct Search<'a> {
    filter: &'a Filter,
    is_visible: IsVisible<'a>,
    /// `None` once no further page can change the list.
    page: Option<Page>,
    examined: BTreeSet<TraceId>,
    /// Newest first.
    found: Vec<Summary>,
    reach: Reach,
}

impl<'a> Search<'a> {
    /// `counts` has the members' answers of [`count`]. They affect only the cost.
    pub(crate) fn new(filter: &'a Filter, counts: &[Vec<u64>], is_visible: IsVisible<'a>) -> Search<'a> {
        let total = |index: usize| {
            counts.iter().filter_map(|member| member.get(index).copied()).fold(0, u64::saturating_add)
        };
        let rarest = filter.conditions().into_iter().enumerate().min_by_key(|(index, _)| total(*index));
        let page = rarest.map(|(_, rarest)| Page {
            conditions: vec![rarest],
            before: None,
            count: 2 * filter.limit,
        });
        Search {
            filter,
            is_visible,
            page,
            examined: BTreeSet::new(),
            found: Vec::new(),
            reach: Reach::since(0),
        }
    }

    pub(crate) fn next_page(&self) -> Option<Page> {
        self.page.clone()
    }

    pub(crate) fn handle_candidates(&mut self, answers: Vec<Candidates>) -> Examination {
        let page = self.page.take().expect("candidates answer a page");
        let all = Candidates::from_iter(answers.into_iter().flatten());
        // Beyond these, a member may have parts that its answer had no room for.
        let newest = Vec::from_iter(all.into_iter().rev().take(page.count));
        if newest.len() == page.count {
            self.page = Some(Page { before: newest.last().copied(), count: PAGE_TRACES, ..page });
        }
        let trace_ids = newest.into_iter().map(|(_, id)| id).filter(|id| self.examined.insert(*id)).collect();
        Examination { conditions: self.filter.conditions(), trace_ids }
    }

    pub(crate) fn handle_findings(&mut self, answers: Vec<Findings>) {
        let mut traces: BTreeMap<TraceId, Finding> = BTreeMap::new();
        for Findings { parts, reach } in answers {
            self.reach = self.reach.intersect(reach);
            for part in parts {
                let whole = traces.remove(&part.summary.trace_id).into_iter().fold(part, Finding::merge);
                traces.insert(whole.summary.trace_id, whole);
            }
        }
        for Finding { summary, is_met } in traces.into_values() {
            // Another part may be kept for a stronger reason.
            let has_reason = self.filter.reason.is_none_or(|reason| summary.reason == Some(reason));
            if has_reason && !is_met.contains(&false) && (self.is_visible)(&summary) {
                self.found.push(summary);
            }
        }
        self.found.cold_sort_by_key(|trace| Reverse(trace.start_unix_us));
        self.found.truncate(self.filter.limit);
        // A trace starts no later than any of its parts.
        if self.found.len() == self.filter.limit
            && let Some((last, unsearched)) = self.found.last().zip(self.unsearched_unix_us())
            && last.start_unix_us >= unsearched
        {
            self.page = None;
        }
    }

    /// The list, and how far back it is complete.
    pub(crate) fn finish(self) -> (Vec<Summary>, Reach) {
        let searched = Reach::since(self.unsearched_unix_us().unwrap_or(0));
        (self.found, self.reach.intersect(searched))
    }

    /// The latest start of the parts that are still to be searched.
    fn unsearched_unix_us(&self) -> Option<u64> {
        Some(self.page.as_ref()?.before.map_or(u64::MAX, |(start, _)| start))
    }
}

impl Finding {
    fn merge(self, other: Finding) -> Finding {
        if self.is_met != other.is_met {
            reached!("the parts of a trace meet different conditions of a search");
            planted!(SearchJudgesOnePart => return self);
        }
        let is_met = self.is_met.iter().zip(other.is_met).map(|(own, other)| *own || other).collect();
        Finding { summary: self.summary.merge(other.summary), is_met }
    }
}

/// How many of this member's parts meet each condition.
pub(crate) async fn count(recorder: &Recorder, conditions: Vec<Condition>) -> Vec<u64> {
    let mut counts = vec![0; conditions.len()];
    let mut visit = |part: &PackedPart| {
        for (count, condition) in counts.iter_mut().zip(&conditions) {
            *count += u64::from(condition.is_met_by(part));
        }
    };
    scan(recorder, &mut visit).await;
    counts
}

pub(crate) async fn candidates(recorder: &Recorder, page: Page) -> Candidates {
    let mut newest = Candidates::new();
    let mut visit = |part: &PackedPart| {
        if page.conditions.iter().all(|condition| condition.is_met_by(part))
            && let Some(start) = part.spans().map(|span| span.start_unix_ns / 1000).min()
            && page.before.is_none_or(|before| (start, part.trace_id) < before)
        {
            newest.insert((start, part.trace_id));
            if newest.len() > page.count {
                newest.pop_first();
            }
        }
    };
    scan(recorder, &mut visit).await;
    newest
}

pub(crate) fn examine(recorder: &Recorder, examination: &Examination) -> Findings {
    let mut parts = Vec::new();
    recorder.visit(&examination.trace_ids, &mut |part| {
        let is_met = examination.conditions.iter().map(|condition| condition.is_met_by(part)).collect();
        parts.extend(Summary::of(&part.unpack()).map(|summary| Finding { summary, is_met }));
    });
    Findings { parts, reach: recorder.reach() }
}

pub(crate) async fn scan(recorder: &Recorder, visit: &mut (dyn FnMut(&PackedPart) + Send)) {
    let mut scan = Scan::default();
    while recorder.scan(&mut scan, visit) {
        tokio::task::yield_now().await;
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use serde_json::json;
    use trace_spans::TracePart;
    use types::Rng;

    use super::*;

    /// Later than any recorder has started.
    const START_US: u64 = 1 << 53;

    #[sim_test::test]
    async fn a_search_finds_the_newest_matches_however_their_spans_are_spread() {
        let mut rng = Rng::new(1);
        let members: [Recorder; 3] = Default::default();
        let mut traces = Vec::new();
        for number in 1..=3000 {
            let tags = [rng.below(4), rng.below(4), 4 + rng.below(500)];
            for (tag, delay) in tags.into_iter().zip([0, rng.below(900), rng.below(900)]) {
                members[rng.below(3) as usize].adopt(part(number, START_US + number + delay, tag));
            }
            traces.push((START_US + number, tags));
        }
        let cases =
            [(vec![0], 1), (vec![0, 1], 20), (vec![1, 2], 500), (vec![2, 77], 20), (vec![0, 1, 2], 5)];
        for (wanted, limit) in cases {
            let matches = traces.iter().rev().filter(|(_, tags)| wanted.iter().all(|tag| tags.contains(tag)));
            let visible = matches.map(|(start, _)| *start).filter(|start| start % 5 > 0);
            let (found, reach) = search(&members, &wanted, limit, usize::MAX).await;
            let starts = Vec::from_iter(found.iter().map(|trace| trace.start_unix_us));
            assert_eq!(starts, Vec::from_iter(visible.take(limit)), "{wanted:?}");
            assert!(reach.recent_unix_us < START_US);
        }
    }

    #[sim_test::test]
    async fn a_search_that_is_cut_short_says_how_far_it_came() {
        let member = Recorder::default();
        (1..=100).for_each(|number| member.adopt(part(number, START_US + number, number % 2)));
        assert_eq!(search(&[member], &[0, 1], 5, 1).await, (Vec::new(), Reach::since(START_US + 82)));
    }

    /// One span of a trace that is not kept.
    pub(crate) fn part(trace: u64, start_us: u64, tag: u64) -> TracePart {
        let trace_id = format!("{trace:032x}");
        let span = json!({
            "trace_id": trace_id, "span_id": format!("{:016x}", tag + 1), "service": "shop", "name": "step", "kind": "internal",
            "start_unix_ns": start_us * 1000, "end_unix_ns": start_us * 1000, "attributes": [["tag", tag.to_string()]], "is_external": false,
        });
        serde_json::from_value(json!({ "trace_id": trace_id, "spans": [span], "dropped_spans": 0 })).unwrap()
    }

    /// Every fifth trace is hidden from the caller.
    async fn search(
        members: &[Recorder],
        tags: &[u64],
        limit: usize,
        pages_max: usize,
    ) -> (Vec<Summary>, Reach) {
        let attributes = tags.iter().map(|tag| ("tag".to_owned(), tag.to_string())).collect();
        let filter = Filter { limit, attributes, ..Filter::default() };
        let mut counts = Vec::new();
        for member in members {
            counts.push(count(member, filter.conditions()).await);
        }
        let mut search = Search::new(&filter, &counts, &|trace| trace.start_unix_us % 5 > 0);
        for _ in 0..pages_max {
            let Some(page) = search.next_page() else { break };
            let mut answers = Vec::new();
            for member in members {
                answers.push(candidates(member, page.clone()).await);
            }
            let examination = search.handle_candidates(answers);
            search.handle_findings(members.iter().map(|member| examine(member, &examination)).collect());
        }
        search.finish()
    }
}

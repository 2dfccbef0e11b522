//! A queue of jobs in a Redis list, with producers that push and workers that block.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{bail, ensure};
use cluster::redis::Connection;
use types::sync::lock;

use super::incidents::{self, Incident, Incidents};
use crate::{Target, Workload, excuses, net};

const PAUSE: Duration = Duration::from_millis(400);
/// A stop can lose a job only for milliseconds, so the load peaks then.
const PEAK_PAUSE: Duration = Duration::from_millis(5);
const WORKERS_PER_MEMBER: usize = 2;
const PIPELINE_MAX: u64 = 3;
/// How long a fault still excuses a loss. Its dead workers wait until their pops time out, and an election may come first.
const AFTERMATH: Duration = Duration::from_secs(5);

/// The workload, in the keyspace with this name.
pub struct Jobs(pub &'static str);

/// The books of producers and workers.
#[derive(Default)]
pub struct History {
    sent: u64,
    /// From the push to its reply.
    acknowledged: BTreeMap<u64, Range<Instant>>,
    delivered: Vec<(u64, Instant)>,
    /// From the pop to the error.
    unanswered_pops: Vec<Range<Instant>>,
    /// To a command that was pipelined behind a pop.
    wrong_reply: Option<String>,
    queued: Vec<u64>,
    incidents: Incidents,
}

impl Workload for Jobs {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let history = Mutex::new(History::default());
        let work =
            |member, connection: &mut _| pop(member, connection, &history).inspect_err(|_| sleep(PAUSE));
        std::thread::scope(|scope| {
            for _ in 0..WORKERS_PER_MEMBER {
                scope.spawn(|| cluster.pinned_clients(self.0, Duration::ZERO, work));
            }
            scope.spawn(|| self.push_during_stops(cluster, &history));
            cluster.client(self.0, PAUSE, net::redis, |connection| push(connection, &history));
        });
        let list = |member| net::redis(member)?.call("lrange jobs 0 -1");
        let lists = cluster.read_everywhere(self.0, list)?;
        Ok(History {
            queued: lists[0].split_whitespace().map(str::parse).collect::<Result<_, _>>()?,
            incidents: incidents::all(),
            ..history.into_inner()?
        })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        if let Some(reply) = &history.wrong_reply {
            bail!("a command behind a pop is answered with {reply}");
        }
        let mut found = BTreeSet::new();
        for job in history.delivered.iter().map(|(job, _)| job).chain(&history.queued) {
            ensure!(*job < history.sent && found.insert(*job), "job {job} exists twice, or was never sent");
        }
        let lost: Vec<_> = history.acknowledged.iter().filter(|(job, _)| !found.contains(job)).collect();
        for (job, push) in &lost {
            let under_way = push.start..history.latest_reply(push);
            let fault = incidents::fault_during(&history.incidents, &under_way, AFTERMATH)
                .or_else(|| history.may_have_skipped_pop(push).then_some("a short log"));
            let Some(fault) = fault else {
                bail!("job {job} was acknowledged and is lost, although no fault could lose a reply then");
            };
            excuses::grant("a job's reply was lost", fault);
        }
        ensure!(
            lost.len() <= history.unanswered_pops.len(),
            "{} jobs are lost, and only {} pops went unanswered",
            lost.len(),
            history.unanswered_pops.len()
        );
        ensure!(!history.delivered.is_empty(), "no job was delivered");
        Ok(format!("{} jobs delivered, and {} lost during faults", history.delivered.len(), lost.len()))
    }
}

impl Jobs {
    fn push_during_stops(&self, cluster: &Target, history: &Mutex<History>) {
        let mut members = cluster.addresses(self.0).iter().cycle();
        while !cluster.is_finishing() {
            sleep(10 * PEAK_PAUSE);
            let is_stopping = || incidents::is_current(Incident::PlannedStop);
            let member = members.next().filter(|_| is_stopping());
            let Some(Ok(mut connection)) = member.map(|member| net::redis(*member)) else { continue };
            while is_stopping() && push(&mut connection, history).is_ok() {
                sleep(PEAK_PAUSE);
            }
        }
    }
}

impl History {
    /// The list is first in, first out, so a job has left it when any later job is delivered.
    fn latest_pop(&self, push: &Range<Instant>) -> Instant {
        let is_later = |job: &u64| self.acknowledged.get(job).is_some_and(|other| other.start > push.end);
        let deliveries = self.delivered.iter().filter(|(job, _)| is_later(job)).map(|(_, at)| *at);
        deliveries.min().unwrap_or_else(Instant::now)
    }

    /// The reply to a job's pop can come later, if the worker's member lags. It is lost only when that pop ends without an answer.
    fn latest_reply(&self, push: &Range<Instant>) -> Instant {
        let popped = self.latest_pop(push);
        let candidates = self.unanswered_pops.iter().filter(|pop| pop.start <= popped);
        candidates.map(|pop| pop.end).fold(popped, Instant::max)
    }

    /// Whether a replica has skipped entries after the push, during an unanswered pop that can have taken the job.
    fn may_have_skipped_pop(&self, push: &Range<Instant>) -> bool {
        let popped = self.latest_pop(push);
        let is_during_pop =
            |at: &Instant| self.unanswered_pops.iter().any(|pop| pop.start <= popped && pop.contains(at));
        self.incidents.iter().any(|(incident, span)| {
            *incident == Incident::SkippedEntries && span.start > push.start && is_during_pop(&span.start)
        })
    }
}

fn push(connection: &mut Connection, history: &Mutex<History>) -> anyhow::Result<()> {
    let jobs = {
        let mut history = lock(history);
        let first = history.sent;
        history.sent += 1 + first % PIPELINE_MAX;
        first..history.sent
    };
    let sent_at = Instant::now();
    connection.send_lines(&Vec::from_iter(jobs.clone().map(|job| format!("lpush jobs {job}"))))?;
    for job in jobs {
        connection.read_text()?;
        let push = sent_at..Instant::now();
        lock(history).acknowledged.insert(job, push);
    }
    Ok(())
}

fn pop(member: SocketAddr, kept: &mut Option<Connection>, history: &Mutex<History>) -> anyhow::Result<()> {
    let mut connection = kept.take().map_or_else(|| net::redis(member), Ok)?;
    // Some workers report in the same pipeline.
    let reports = lock(history).delivered.len().is_multiple_of(4);
    let lines = ["brpop jobs 2", "set worker alive", "llen no-list"];
    let sent_at = Instant::now();
    let sent = connection.send_lines(if reports { &lines[..] } else { &lines[..1] });
    let reply = sent
        .and_then(|()| connection.read_text())
        .inspect_err(|_| lock(history).unanswered_pops.push(sent_at..Instant::now()))?;
    if let Some(job) = reply.strip_prefix("jobs ") {
        let delivery = (job.parse()?, Instant::now());
        lock(history).delivered.push(delivery);
    }
    for expected in ["OK", "0"].into_iter().filter(|_| reports) {
        let reply = connection.read_text()?;
        if reply != expected {
            lock(history).wrong_reply = Some(format!("{reply:?} instead of {expected:?}"));
            return Ok(());
        }
    }
    *kept = Some(connection);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_fault_while_it_was_under_way_excuses_a_lost_job() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let holds = |queued: &[u64], fault: Range<u64>, unanswered_pops: &[(u64, u64)]| {
            let history = History {
                sent: 2,
                acknowledged: [(0, at(10)..at(11)), (1, at(12)..at(13))].into(),
                delivered: vec![(1, at(14))],
                unanswered_pops: unanswered_pops.iter().map(|&(sent, ended)| at(sent)..at(ended)).collect(),
                wrong_reply: None,
                queued: queued.to_vec(),
                incidents: vec![(Incident::Disturbance("cut"), at(fault.start)..at(fault.end))],
            };
            Jobs::check(&history).is_ok()
        };
        let pop = &[(9, 14)];
        assert!(holds(&[0], 0..1, &[]) && holds(&[], 13..20, pop));
        assert!(!holds(&[], 0..4, pop) && !holds(&[], 15..20, pop), "the fault was at another time");
        assert!(holds(&[], 15..20, &[(9, 16)]), "the worker still waited for its reply");
        assert!(!holds(&[], 15..20, &[(15, 16)]), "the pop began after the job had left");
        assert!(!holds(&[], 13..20, &[]), "every pop was answered");
        assert!(!holds(&[0, 1], 13..20, pop), "a job was delivered and is still queued");
    }

    #[test]
    fn skipped_entries_excuse_a_lost_job_only_during_a_pop_that_can_have_taken_it() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let holds = |skipped_at: u64, pop: Range<u64>| {
            let history = History {
                sent: 2,
                acknowledged: [(0, at(10)..at(11)), (1, at(12)..at(13))].into(),
                delivered: vec![(1, at(14))],
                unanswered_pops: vec![at(pop.start)..at(pop.end)],
                incidents: vec![(Incident::SkippedEntries, at(skipped_at)..at(skipped_at))],
                ..History::default()
            };
            Jobs::check(&history).is_ok()
        };
        assert!(holds(15, 8..16));
        assert!(!holds(9, 8..16), "the job did not exist yet");
        assert!(!holds(13, 8..12), "the pop had ended");
        assert!(!holds(16, 15..17), "the pop began after the job had left");
    }
}

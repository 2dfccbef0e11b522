//! A model of three members, of which the first leads.

use anomaly_core::{Cause, Change, Event, EventLog, Metric, Observer, PeerTraffic};
use types::Rng;

pub const NAMES: [&str; 3] = ["a", "b", "c"];
/// The route that every member serves.
pub const ROUTE: &str = "api";

/// The usual level of each series.
const LEVELS: [(Metric, Option<&str>, f64); 6] = [
    (Metric::LogSync, None, 0.003),
    (Metric::RequestTime, None, 0.005),
    (Metric::RoundTrip, None, 0.0004),
    (Metric::RequestRate, None, 400.0),
    (Metric::RouteTime, Some(ROUTE), 0.02),
    (Metric::RouteErrors, Some(ROUTE), 0.002),
];

#[derive(Default)]
pub struct Member {
    pub observer: Observer,
    /// Series that are not at their usual level.
    pub levels: Vec<(Metric, f64)>,
    pub is_paused: bool,
    pub is_cut_off: bool,
    is_down: bool,
    /// How often its process has ended.
    ends: u64,
    /// Seconds in which it has sent heartbeats or answers.
    heard: u64,
    last_tick_ms: Option<u64>,
}

pub struct Cluster {
    pub members: [Member; 3],
    pub log: EventLog,
    pub changes: Vec<(Change, Cause)>,
    pub now_ms: u64,
    /// Seconds in which reports had to be exchanged.
    pub exchanges: u64,
    rng: Rng,
}

impl Member {
    fn is_present(&self) -> bool {
        !self.is_paused && !self.is_cut_off && !self.is_down
    }
}

impl Cluster {
    pub fn new(seed: u64) -> Cluster {
        Cluster {
            members: Default::default(),
            log: EventLog::new(seed),
            changes: Vec::new(),
            now_ms: 1_700_000_000_000,
            exchanges: 0,
            rng: Rng::new(seed),
        }
    }

    /// A cluster that has run for `seconds`.
    pub fn after(seconds: u64) -> Cluster {
        let mut cluster = Cluster::new(1);
        cluster.run(seconds);
        cluster
    }

    pub fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.now_ms += 1000;
            for member in self.members.iter_mut().filter(|member| member.is_present()) {
                member.heard += 1;
            }
            (0..NAMES.len()).for_each(|index| self.sample(index));
            self.judge_users();
            self.report();
        }
    }

    /// The member tells the others, drains for three seconds, and ends.
    pub fn stop(&mut self, index: usize) {
        for (_, other) in self.members.iter_mut().enumerate().filter(|(other, _)| *other != index) {
            other.observer.expect_stop(NAMES[index]);
        }
        self.run(3);
        self.kill(index);
    }

    pub fn kill(&mut self, index: usize) {
        self.members[index].is_down = true;
        self.members[index].ends += 1;
    }

    /// A new process, which remembers nothing.
    pub fn start(&mut self, index: usize) {
        let Member { heard, ends, .. } = self.members[index];
        self.members[index] = Member { heard, ends, ..Member::default() };
    }

    /// The only event, which must exist.
    #[track_caller]
    pub fn only_event(&self) -> &Event {
        let summaries: Vec<_> = self.log.events().iter().map(|event| &event.summary).collect();
        assert_eq!(summaries.len(), 1, "{summaries:?}");
        &self.log.events()[0]
    }

    /// The cause and the member of each event.
    pub fn named(&self) -> Vec<(Cause, Option<&str>)> {
        self.log.events().iter().map(|event| (event.cause, event.member.as_deref())).collect()
    }

    fn sample(&mut self, index: usize) {
        if self.members[index].is_paused || self.members[index].is_down {
            return;
        }
        let peers =
            (0..NAMES.len()).filter(|peer| *peer != index).map(|peer| self.traffic(index, peer)).collect();
        let member = &mut self.members[index];
        let interval_ms = member.last_tick_ms.replace(self.now_ms).map_or(1000, |last| self.now_ms - last);
        member.observer.tick(self.now_ms, interval_ms, peers);
        for (metric, route, usual) in LEVELS {
            let level = member
                .levels
                .iter()
                .find(|(changed, _)| *changed == metric)
                .map_or(usual, |(_, level)| *level);
            // Half as much either way, and one sample in thirty is a spike of up to a hundred times.
            let spike = if self.rng.below(30) == 0 { 1 + self.rng.below(100) } else { 1 };
            let noise = (0.5 + self.rng.below(1000) as f64 / 1000.0) * spike as f64;
            member.observer.observe(self.now_ms, metric, route, level * noise);
        }
    }

    /// Followers send each other requests that get no answer, as between releases.
    fn traffic(&self, from: usize, to: usize) -> PeerTraffic {
        let (me, peer) = (&self.members[from], &self.members[to]);
        let must_answer = from == 0 || to == 0 || me.is_cut_off;
        let (sent, received) = match from == 0 || to == 0 {
            _ if me.is_cut_off => (self.now_ms, 1),
            true => (self.now_ms, peer.heard),
            false => (self.now_ms, 1),
        };
        PeerTraffic {
            name: NAMES[to].to_owned(),
            sent,
            received,
            connections_lost: peer.ends,
            is_connected: !peer.is_down,
            must_answer,
        }
    }

    fn judge_users(&mut self) {
        for index in 0..NAMES.len() {
            let users = self.members[index].observer.intrusions.users_in_doubt();
            let peers = self.members.iter().enumerate().filter(|(peer, _)| *peer != index);
            let profiles: Vec<_> =
                peers.flat_map(|(_, peer)| peer.observer.intrusions.profiles(self.now_ms, &users)).collect();
            self.members[index].observer.intrusions.judge(self.now_ms, &users, &profiles);
        }
    }

    fn report(&mut self) {
        let present = || self.members.iter().zip(NAMES).filter(|(member, _)| member.is_present());
        if self.log.open().next().is_none()
            && !present().any(|(member, _)| member.observer.has_news(self.now_ms, 3))
        {
            return;
        }
        let routes = [ROUTE.to_owned()];
        let reports: Vec<_> =
            present().map(|(member, name)| member.observer.report(self.now_ms, name, &routes)).collect();
        self.exchanges += 1;
        let changes = self.log.update(self.now_ms, "a", &reports);
        self.changes.extend(changes.into_iter().map(|(change, event)| (change, event.cause)));
    }
}

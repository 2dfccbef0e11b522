//! Runs the rule between seeded clients and a log.

use std::collections::BTreeMap;

use types::Rng;

use super::*;

const START: Time = Time(0);
const SEEDS: u64 = 10;

/// Durations are in microseconds, and vary around these means.
#[derive(Clone, Copy, Debug)]
struct Load {
    /// Each writes again when it is answered. One thread serves them in turn, which takes 25 µs for each.
    looping_clients: u64,
    /// If not 0, one program owns the looping clients. It awaits all their answers, and sends the next burst after this pause.
    burst_pause_us: u64,
    /// The time between two other writes; 0 if there are none.
    random_gap_us: u64,
    commit_us: u64,
    /// Each answers its part of a round by itself.
    shards: usize,
    /// How many parts are never answered.
    lost_ppm: u32,
}

const QUIET: Load =
    Load { looping_clients: 0, burst_pause_us: 0, random_gap_us: 0, commit_us: 400, shards: 1, lost_ppm: 0 };

#[derive(Debug, Default)]
struct Figures {
    writes: usize,
    rounds: usize,
    /// The writes that went on waiting when no round was in flight.
    held_for_clients: usize,
    wait_sum: Duration,
    wait_max: Duration,
}

#[derive(Clone, Copy)]
struct Write {
    at: Time,
    is_looping: bool,
}

enum Event {
    Arrival { is_looping: bool },
    Answer(ClosedRound, Vec<Write>),
}

struct Run {
    load: Load,
    rng: Rng,
    rule: RoundRule,
    /// By their time, and then in the order of their making.
    events: BTreeMap<(Time, u64), Event>,
    events_made: u64,
    waiting: Vec<Write>,
    answered_at: Time,
    /// The looping clients that have their answer, and have not been sent on.
    resting_clients: u64,
    /// When the clients' thread is free.
    served_until: Time,
    figures: Figures,
}

/// `LoneWriteNeverWaits`, also with a slow network and with pauses between the writes.
#[test]
fn a_lone_client_never_waits() {
    for seed in 0..SEEDS {
        let (mut rng, mut rule, mut now) = (Rng::new(seed), RoundRule::default(), START);
        for _ in 0..2_000 {
            rule.add(now, 1, 100);
            assert!(rule.is_due(now), "seed {seed}: {rule:?}");
            let round = rule.close(now);
            now = now + micros(if rng.below(50) == 0 { 30_000 } else { 400 });
            rule.handle_answered(now, round, 1);
            now = now + micros(if rng.below(50) == 0 { rng.below(20_000) } else { 50 });
        }
    }
}

#[test]
fn looping_clients_come_to_share_each_round() {
    for seed in 0..SEEDS {
        for looping_clients in [2, 8, 24, 50] {
            for (commit_us, shards) in [(600, 1), (1_500, 1), (3_000, 15)] {
                let load = Load { looping_clients, commit_us, shards, ..QUIET };
                let Figures { writes, rounds, .. } = run(seed, load);
                let is_shared = 100 * writes >= 80 * rounds * looping_clients as usize;
                assert!(is_shared, "seed {seed}: {writes} writes in {rounds} rounds: {load:?}");
            }
        }
    }
}

#[test]
fn repeated_bursts_come_to_take_one_round_each() {
    for seed in 0..SEEDS {
        for looping_clients in [2, 4, 8, 12] {
            for burst_pause_us in [300, 2_000, 50_000] {
                let load = Load { looping_clients, burst_pause_us, ..QUIET };
                let Figures { writes, rounds, .. } = run(seed, load);
                let is_shared = 100 * writes >= 90 * rounds * looping_clients as usize;
                assert!(is_shared, "seed {seed}: {writes} writes in {rounds} rounds: {load:?}");
            }
        }
    }
}

#[test]
fn a_write_that_comes_long_after_the_last_burst_does_not_wait() {
    for (pause, is_due) in [(micros(50_000), false), (micros(200_000), true)] {
        let (mut rule, mut now) = (RoundRule::default(), START);
        for _ in 0..20 {
            rule.add(now, 8, 100);
            let round = rule.close(now);
            rule.handle_answered(now + micros(400), round, 8);
            now = now + micros(5_000);
        }
        rule.add(now + pause, 1, 100);
        assert_eq!(rule.is_due(now + pause), is_due, "{pause:?}");
    }
}

#[test]
fn occasional_writers_do_not_split_the_looping_clients() {
    for seed in 0..SEEDS {
        let load = Load { looping_clients: 50, random_gap_us: 5_000, commit_us: 600, ..QUIET };
        let figures = run(seed, load);
        assert!(figures.writes >= 40 * figures.rounds, "seed {seed}: {figures:?}");
    }
}

#[test]
fn writes_that_arrive_at_random_seldom_wait_for_clients() {
    for seed in 0..SEEDS {
        for (random_gap_us, percent_max) in
            [(20_000, 1), (3_000, 1), (1_000, 1), (500, 1), (200, 5), (50, 10)]
        {
            let figures = run(seed, Load { random_gap_us, ..QUIET });
            let is_seldom = 100 * figures.held_for_clients <= percent_max * figures.writes;
            assert!(is_seldom, "seed {seed}, a write every {random_gap_us} µs: {figures:?}");
        }
    }
}

#[test]
fn rounds_overlap_on_a_slow_network() {
    for seed in 0..SEEDS {
        let figures = run(seed, Load { random_gap_us: 1_000, commit_us: 30_000, ..QUIET });
        assert!(figures.wait_sum < OVERLAP_AFTER * figures.writes as u32, "seed {seed}: {figures:?}");
    }
}

/// `WaitIsBounded`.
#[test]
fn no_write_waits_beyond_the_limit_whatever_is_lost() {
    for seed in 0..5 * SEEDS {
        let mut rng = Rng::new(seed);
        let load = Load {
            looping_clients: rng.below(400),
            burst_pause_us: rng.below(2) * rng.below(20_000),
            random_gap_us: rng.between(20, 20_000),
            commit_us: rng.between(20, 20_000),
            shards: rng.between(1, 16) as usize,
            lost_ppm: rng.below(20_000) as u32,
        };
        let figures = run(seed, load);
        assert!(figures.wait_max <= WAIT_MAX, "seed {seed}: {load:?}: {figures:?}");
    }
}

#[test]
fn a_round_waits_for_the_last_one_until_it_is_full() {
    for (requests, bytes) in [(REQUESTS_MAX - 2, 0), (0, BYTES_MAX - 2)] {
        let mut rule = with_a_round_in_flight();
        rule.add(START, requests, bytes);
        rule.add(START, 1, 1);
        assert_eq!(rule.due_at(), Some(START + STAGE_MAX));
        rule.add(START, 1, 1);
        assert!(rule.is_due(START));
    }
}

#[test]
fn a_commit_ends_the_wait_and_only_a_slow_one_shortens_the_next() {
    for (took, next_wait) in [(micros(400), STAGE_MAX), (micros(2_000), OVERLAP_AFTER + OVERLAP_PER_REQUEST)]
    {
        let (mut rule, now) = (with_a_round_in_flight(), START + took);
        rule.add(START, 1, 1);
        rule.handle_committed(now);
        assert!(rule.is_due(now));
        rule.close(now);
        rule.add(now, 1, 1);
        assert_eq!(rule.due_at(), Some(now + next_wait));
    }
}

fn with_a_round_in_flight() -> RoundRule {
    let mut rule = RoundRule::default();
    rule.add(START, 1, 1);
    rule.close(START);
    rule
}

fn micros(count: u64) -> Duration {
    Duration::from_micros(count)
}

fn run(seed: u64, load: Load) -> Figures {
    let mut run = Run {
        load,
        rng: Rng::new(seed),
        rule: RoundRule::default(),
        events: BTreeMap::new(),
        events_made: 0,
        waiting: Vec::new(),
        answered_at: START,
        resting_clients: 0,
        served_until: START,
        figures: Figures::default(),
    };
    for _ in 0..load.looping_clients {
        let at = START + micros(run.rng.below(1_000));
        run.schedule(at, Event::Arrival { is_looping: true });
    }
    if load.random_gap_us > 0 {
        run.schedule(START, Event::Arrival { is_looping: false });
    }
    let mut now = START;
    while run.figures.writes < 10_000 {
        let next_event_at = run.events.first_key_value().map_or(Time(u64::MAX), |((at, _), _)| *at);
        match run.rule.due_at().filter(|due_at| *due_at <= next_event_at) {
            Some(due_at) => {
                now = now.max(due_at);
                run.close(now);
            }
            None => {
                let (_, event) = run.events.pop_first().unwrap();
                now = next_event_at;
                run.handle(now, event);
            }
        }
    }
    run.figures
}

impl Run {
    fn schedule(&mut self, at: Time, event: Event) {
        self.events_made += 1;
        self.events.insert((at, self.events_made), event);
    }

    fn handle(&mut self, now: Time, event: Event) {
        match event {
            Event::Arrival { is_looping } => {
                self.rule.add(now, 1, 100);
                self.waiting.push(Write { at: now, is_looping });
                if !is_looping {
                    let at = now + self.random_gap();
                    self.schedule(at, Event::Arrival { is_looping });
                }
            }
            Event::Answer(round, writes) => {
                self.rule.handle_answered(now, round, writes.len());
                self.answered_at = now;
                self.resting_clients += writes.iter().filter(|write| write.is_looping).count() as u64;
                if self.load.burst_pause_us > 0 && self.resting_clients < self.load.looping_clients {
                    return;
                }
                let ready_at = now + micros(50 + self.load.burst_pause_us);
                for _ in 0..std::mem::take(&mut self.resting_clients) {
                    self.served_until = self.served_until.max(ready_at) + micros(self.rng.between(12, 37));
                    self.schedule(self.served_until, Event::Arrival { is_looping: true });
                }
            }
        }
    }

    /// Geometric in steps of a tenth of the mean, which is nearly a Poisson process.
    fn random_gap(&mut self) -> Duration {
        let mut steps = 1;
        while self.rng.below(10) > 0 {
            steps += 1;
        }
        micros(self.load.random_gap_us) * steps / 10
    }

    fn close(&mut self, now: Time) {
        let writes = std::mem::take(&mut self.waiting);
        for write in &writes {
            let is_held = !self.rule.is_in_flight() && now > write.at.max(self.answered_at);
            self.figures.held_for_clients += usize::from(is_held);
            self.figures.wait_sum += now.since(write.at);
            self.figures.wait_max = self.figures.wait_max.max(now.since(write.at));
        }
        self.figures.writes += writes.len();
        self.figures.rounds += 1;
        let round = self.rule.close(now);
        assert_eq!(round.requests, writes.len());
        let Load { commit_us, shards, lost_ppm, .. } = self.load;
        for part in writes.chunks(writes.len().div_ceil(shards)) {
            if !self.rng.chance_ppm(lost_ppm) {
                let at = now + micros(self.rng.between(commit_us * 3 / 4, commit_us * 5 / 4));
                self.schedule(at, Event::Answer(round, part.to_vec()));
            }
        }
    }
}

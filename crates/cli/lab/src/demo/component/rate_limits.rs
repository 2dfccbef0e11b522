//! The gateway's rate limiter, with one client that sends too much and one that does not.

use std::time::Duration;

use balancing::{Gcra, RateLimiter};
use types::{Rng, Time};

use super::{Component, Steps, Verdict, seconds};

pub const DEMO: Component = Component {
    names: &["rate-limits", "rate-limit", "rate-limiting", "token-bucket"],
    summary: "Rate limits: each client may send a burst, and then a steady rate",
    part: "the gateway's rate limiter",
    run,
};

const INTERVAL_MS: u64 = 500;
const BURST: u32 = 5;
const LIMIT: Gcra = Gcra { interval: Duration::from_millis(INTERVAL_MS), burst: BURST };
const ANN: usize = 0;
const BOB: usize = 1;
const NAMES: [&str; 2] = ["ann", "bob"];

struct Gateway<'s> {
    limiter: RateLimiter,
    steps: &'s mut Steps,
    /// For each client, the times of its admitted requests.
    admitted_ms: [Vec<u64>; 2],
    sent: [usize; 2],
}

fn run(mut rng: Rng, steps: &mut Steps) -> Verdict {
    let mut gateway =
        Gateway { limiter: RateLimiter::new(LIMIT), steps, admitted_ms: Default::default(), sent: [0; 2] };
    gateway.steps.begin("A burst", "The limit is 2 requests a second, with a burst of 5. Think of a bucket of 5 tokens that gets a new one every half second. Each request takes a token (+), or gets status 429 (-).");
    gateway.send(ANN, &vec![0; rng.between(7, 10) as usize]);

    gateway.steps.begin("The steady rate", "ann keeps sending. Her bucket stays empty, so only two requests a second get through, however many she sends. bob has a bucket of his own, and notices nothing.");
    for second in 1..=3 {
        for (client, count) in [(ANN, rng.between(8, 14)), (BOB, rng.between(1, 2))] {
            // The last one is sent on the second.
            gateway
                .send(client, &Vec::from_iter((1..=count).map(|at| (second - 1) * 1000 + at * 1000 / count)));
        }
    }

    gateway.steps.begin(
        "A pause",
        "ann sends nothing for 10 seconds. Her bucket fills, but never holds more than the burst.",
    );
    gateway.send(ANN, &vec![13_000; rng.between(7, 10) as usize]);

    let [ann, bob] = &gateway.admitted_ms;
    Verdict {
        holds: is_within_limit(ann) && bob.len() == gateway.sent[BOB],
        findings: format!(
            "ann got {} of {} requests through, and in no period more than 5 plus 2 a second. bob got {} of {}.",
            ann.len(),
            gateway.sent[ANN],
            bob.len(),
            gateway.sent[BOB]
        ),
    }
}

impl Gateway<'_> {
    /// Sends requests at these times, which are all the same or lie within one second.
    fn send(&mut self, client: usize, times_ms: &[u64]) {
        let (mut marks, mut wait) = (String::new(), None);
        for &ms in times_ms {
            wait = self.limiter.admit(Time(0) + Duration::from_millis(ms), client as u64).err();
            marks.push(if wait.is_none() { '+' } else { '-' });
            self.admitted_ms[client].extend(wait.is_none().then_some(ms));
        }
        self.sent[client] += times_ms.len();
        let mut result = format!("{} of {} admitted", marks.matches('+').count(), times_ms.len());
        let last_ms = times_ms.last().copied().unwrap_or_default();
        let time = if times_ms.len() > BURST as usize && times_ms[0] == last_ms {
            result.extend(wait.map(|wait| format!("; the next token comes in {} ms", wait.as_millis())));
            seconds(last_ms)
        } else {
            format!("{} to {}", seconds(last_ms - 1000), seconds(last_ms))
        };
        self.steps.row([&time, NAMES[client], &marks, &result]);
    }
}

fn is_within_limit(times_ms: &[u64]) -> bool {
    (0..times_ms.len()).all(|first| {
        (1..)
            .zip(&times_ms[first..])
            .all(|(count, ms)| count <= u64::from(BURST) + (ms - times_ms[first]) / INTERVAL_MS)
    })
}

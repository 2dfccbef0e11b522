//! The gateway's circuit breaker, before a service that fails for a while.

use std::ops::Range;
use std::time::Duration;

use balancing::{Breaker, BreakerConfig, BreakerState};
use types::{Rng, Time};

use super::{Component, Steps, Verdict, seconds};

pub const DEMO: Component = Component {
    names: &["circuit-breakers", "circuit-breaker", "breakers", "breaker"],
    summary: "Circuit breakers: a gateway stops calling a failing service, and probes it until it is back",
    part: "the gateway's circuit breaker",
    run,
};

const CONFIG: BreakerConfig = BreakerConfig { failures: 3, open_for: Duration::from_secs(2) };
const OUTAGE_MS: Range<u64> = 2000..9000;
const END_MS: u64 = 14_000;

/// Requests in a row that have ended alike.
struct Stretch {
    first_ms: u64,
    last_ms: u64,
    count: u32,
    outcome: &'static str,
    /// The state that the last one has put the breaker in.
    change: Option<BreakerState>,
}

const ANSWERED: &str = "answered";
const FAILED: &str = "failed at the service";
const REFUSED: &str = "refused at once";

fn run(mut rng: Rng, steps: &mut Steps) -> Verdict {
    let mut breaker = Breaker::new(CONFIG, Rng::new(rng.next_u64()));
    let mut stretches: Vec<Stretch> = Vec::new();
    let (mut now_ms, mut during_outage, mut failed) = (0, 0, 0);
    while now_ms < END_MS {
        let now = Time(0) + Duration::from_millis(now_ms);
        let is_up = !OUTAGE_MS.contains(&now_ms);
        let (outcome, change) = match breaker.admit(now) {
            Ok(permit) => (if is_up { ANSWERED } else { FAILED }, breaker.report(now, permit, is_up)),
            Err(_) => (REFUSED, None),
        };
        during_outage += u32::from(!is_up);
        failed += u32::from(outcome == FAILED);
        match stretches.last_mut().filter(|last| last.outcome == outcome && last.change.is_none()) {
            Some(last) => (last.last_ms, last.count, last.change) = (now_ms, last.count + 1, change),
            None => stretches.push(Stretch { first_ms: now_ms, last_ms: now_ms, count: 1, outcome, change }),
        }
        now_ms += rng.between(100, 300);
    }

    let opened = stretches.iter().position(|it| it.change.is_some()).map_or(stretches.len(), |at| at + 1);
    let closed =
        stretches.iter().position(|it| it.change == Some(BreakerState::Closed)).unwrap_or(stretches.len());
    steps.begin("Closed", "As in an electric circuit, a closed breaker lets everything through. About five requests a second reach a service, which goes down at 2 s. The third failure in a row opens the breaker.");
    stretches[..opened].iter().for_each(|stretch| stretch.show(steps, false));
    steps.begin("Open", "The gateway now refuses requests by itself. Clients do not wait for a time-out, and the service gets room to recover. About every 2 seconds the breaker is half-open: it lets one request through as a probe.");
    stretches[opened..closed].iter().for_each(|stretch| stretch.show(steps, stretch.outcome != REFUSED));
    steps.begin("Closed again", "The service has been back since 9 s. The next probe finds that out, and closes the breaker. The requests that were refused in between are the price.");
    stretches[closed..].iter().for_each(|stretch| stretch.show(steps, stretch.change.is_some()));

    let probes_max = (OUTAGE_MS.end - OUTAGE_MS.start) / CONFIG.open_for.as_millis() as u64;
    Verdict {
        holds: u64::from(failed) <= u64::from(CONFIG.failures) + probes_max
            && breaker.state() == BreakerState::Closed,
        findings: format!(
            "Only {failed} of the {during_outage} requests during the outage reached the service, and the breaker closed by itself."
        ),
    }
}

impl Stretch {
    fn show(&self, steps: &mut Steps, is_probe: bool) {
        let (time, what) = match self.count {
            1 => (seconds(self.first_ms), if is_probe { " 1 probe" } else { " 1 request" }.to_owned()),
            count => (
                format!("{} to {}", seconds(self.first_ms), seconds(self.last_ms)),
                format!("{count:2} requests"),
            ),
        };
        let change = match self.change {
            Some(BreakerState::Closed) => "the breaker closes",
            Some(_) if is_probe => "the breaker opens again",
            Some(_) => "the breaker opens",
            None => "",
        };
        steps.row([&time, &what, self.outcome, change]);
    }
}

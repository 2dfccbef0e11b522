//! The detector of anomalies, on a week of one metric with a daily rhythm and one incident.

use anomaly_core::{ALARM_SCORE, Detector, LEARNING_SAMPLES};
use types::Rng;

use super::{Component, Steps, Verdict};

pub const DEMO: Component = Component {
    names: &["anomalies", "anomaly", "anomaly-detection"],
    summary: "Anomaly detection: a detector learns what is usual, and reports what is not",
    part: "the detector that members run on their metrics",
    run,
};

/// Samples.
const HOUR: u64 = 12;
const DAY: u64 = 24 * HOUR;
const SAMPLE_SECONDS: u64 = 3600 / HOUR;
/// A midnight, in Unix time.
const START_SECONDS: u64 = 20_000 * 86_400;
const INCIDENT_SAMPLES: u64 = 2 * HOUR;

struct Sample {
    latency_ms: u64,
    verdict: anomaly_core::Verdict,
}

fn run(mut rng: Rng, steps: &mut Steps) -> Verdict {
    let onset = 6 * DAY + rng.between(9 * HOUR, 15 * HOUR);
    let incident = onset..onset + INCIDENT_SAMPLES;
    let mut detector = Detector::default();
    let samples = Vec::from_iter((0..7 * DAY).map(|at| {
        let from_midnight = (at % DAY).min(DAY - at % DAY);
        let usual = 20 + 40 * from_midnight / (DAY / 2) + rng.below(7);
        let latency_ms = usual + if incident.contains(&at) { rng.between(70, 90) } else { 0 };
        let verdict =
            detector.observe((START_SECONDS + at * SAMPLE_SECONDS).cast_signed(), latency_ms as f64);
        Sample { latency_ms, verdict }
    }));
    let show =
        |steps: &mut Steps, times: &[u64]| times.iter().for_each(|&at| samples[at as usize].show(at, steps));

    steps.begin("Learning", format!("A service's latency is measured every 5 minutes. Nobody sets a threshold: the detector learns which values to expect. Its first {LEARNING_SAMPLES} samples only train it."));
    show(steps, &[HOUR, 8 * HOUR]);
    steps.begin("An ordinary day", format!("The latency more than doubles between night and noon, and that is no anomaly, because it does so every day. Each sample gets a score from 0 to 1, and {ALARM_SCORE} raises an alarm."));
    show(steps, &[5 * DAY, 5 * DAY + 6 * HOUR, 5 * DAY + 12 * HOUR]);
    steps.begin("An incident", "On day 7 a disk becomes slow for two hours. The first sample that is far outside the expected range raises the alarm.");
    show(steps, &[onset - 1, onset]);
    steps.begin("One alarm for one incident", "The latency stays high, but the scores are damped, so nobody is paged again for the same trouble. The expected range has stretched to the new values, and shrinks back slowly after the disk recovers.");
    show(steps, &[onset + 1, onset + HOUR, incident.end + HOUR]);

    let alarms = (0..).zip(&samples).filter(|(_, sample)| sample.is_alarm()).map(|(at, _)| at);
    let (true_alarms, false_alarms): (Vec<u64>, Vec<u64>) = alarms.partition(|at| incident.contains(at));
    if !false_alarms.is_empty() {
        steps.begin("False alarms", "Whatever is new looks like an incident, even an ordinary rise that the detector has not seen yet.");
        show(steps, &false_alarms);
    }
    Verdict {
        // No detector can promise to raise every true alarm and no false one.
        holds: true_alarms.len() <= 1,
        findings: format!(
            "Alarms during the incident: {}. False alarms among the other {} samples: {}.",
            true_alarms.len(),
            7 * DAY - INCIDENT_SAMPLES,
            false_alarms.len()
        ),
    }
}

impl Sample {
    fn is_alarm(&self) -> bool {
        self.verdict.score >= ALARM_SCORE
    }

    fn show(&self, at: u64, steps: &mut Steps) {
        let time =
            format!("day {} {:02}:{:02}", at / DAY + 1, at % DAY / HOUR, at % HOUR * SAMPLE_SECONDS / 60);
        let (low, high) = self.verdict.expected;
        let score =
            format!("score {:.2}{}", self.verdict.score, if self.is_alarm() { "  ALARM" } else { "" });
        steps.row([
            &time,
            &format!("{:3} ms", self.latency_ms),
            &format!("expected {low:.0} to {high:.0} ms"),
            &score,
        ]);
    }
}

//! Demos that run one part of the server by itself, on a simulated clock and with clients drawn from a seed.
//!
//! **Invariant:** every line, and the verdict, come from that part's answers. The texts hold for any seed.

mod anomalies;
mod breakers;
mod caches;
mod queues;
mod rate_limits;
mod shard;

use types::Rng;

use super::{Demo, INDENT, paragraph, wrap};

const SEED: u64 = 1;

pub static ALL: [Component; 5] =
    [caches::DEMO, queues::DEMO, breakers::DEMO, rate_limits::DEMO, anomalies::DEMO];

pub struct Component {
    /// Its name for `althing demo`, and then its aliases.
    pub names: &'static [&'static str],
    pub summary: &'static str,
    /// What of the server runs.
    part: &'static str,
    run: fn(Rng, &mut Steps) -> Verdict,
}

/// The steps of a demo so far.
#[derive(Default)]
struct Steps(Vec<Step>);

struct Step {
    title: &'static str,
    text: String,
    rows: Vec<[String; 4]>,
}

struct Verdict {
    /// Whether the part has kept its promises.
    holds: bool,
    findings: String,
}

impl Component {
    pub(super) fn play(&self, seed: Option<u64>) -> Demo {
        let seed = seed.unwrap_or(SEED);
        let mut steps = Steps::default();
        let Verdict { holds, findings } = (self.run)(Rng::new(seed), &mut steps);
        let legend = format!("The lines with │ come from {}, on a simulated clock.", self.part);
        let mut paragraphs = vec![format!("{}.\n{}", self.summary, wrap(&legend, ""))];
        paragraphs.extend(
            (1..).zip(&steps.0).map(|(number, step)| paragraph(number, step.title, &step.text, &step.rows)),
        );
        let outcome = if holds { "all checks passed" } else { "a check failed, which is a bug in Althing" };
        paragraphs.push(format!(
            "{}\nThis was seed {seed}. For another run: `althing demo {} --seed {}`",
            wrap(&format!("Verdict: {outcome}. {findings}"), INDENT),
            self.names[0],
            seed.wrapping_add(1)
        ));
        Demo { text: paragraphs.join("\n\n"), is_as_expected: holds }
    }
}

impl Steps {
    fn begin(&mut self, title: &'static str, text: impl Into<String>) {
        self.0.push(Step { title, text: text.into(), rows: Vec::new() });
    }

    /// Adds a line to the step that was begun last.
    fn row(&mut self, cells: [&str; 4]) {
        self.0.last_mut().expect("a step has begun").rows.push(cells.map(str::to_owned));
    }
}

fn seconds(ms: u64) -> String {
    format!("{:>2}.{}s", ms / 1000, ms % 1000 / 100)
}

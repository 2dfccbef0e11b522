//! `althing demo TOPIC`: a guide in the terminal.
//!
//! ```text
//!   guide ──▶ run (a trace) ──▶ events, messages ──▶ line ──▶ each step's text and lines, then the verdict
//!                          └──▶ state, log, balancing ──┘
//! ```
//!
//! **Invariant:** a guide only selects lines. Their values, and the verdict, come from the trace.
//!
//! A topic that needs no simulated cluster has a [`component`] instead of a guide.

mod balancing;
mod component;
mod events;
mod line;
mod log;
mod messages;
mod run;
mod state;
mod terms;
#[cfg(test)]
#[cfg(development)]
mod tests;
mod verdict;

use report::failure::{self, Failure, Outcome};
use report::output;
use sim_cli::traced::Subject;

use crate::guide::{Guide, Step, View};
use component::Component;
use run::Run;

/// In characters.
const WIDTH: usize = 100;
const INDENT: &str = "   ";
/// The exit code of a bad command line.
const USAGE: u8 = 2;

/// A topic, played.
struct Demo {
    text: String,
    is_as_expected: bool,
}

/// Something that `althing demo` can show.
pub struct Topic(Source);

enum Source {
    Guide(Box<Guide>),
    Component(&'static Component),
}

impl Topic {
    /// Every topic, in the order in which to read them.
    pub fn all() -> Vec<Topic> {
        let guides = Guide::all().into_iter().map(Box::new).map(Source::Guide);
        guides.chain(component::ALL.iter().map(Source::Component)).map(Topic).collect()
    }

    /// Its name, and then its aliases.
    pub fn names(&self) -> Vec<&str> {
        match &self.0 {
            Source::Guide(guide) => guide.names().map(String::as_str).collect(),
            Source::Component(component) => component.names.to_vec(),
        }
    }

    /// The idea in one line.
    pub fn summary(&self) -> &str {
        match &self.0 {
            Source::Guide(guide) => &guide.summary,
            Source::Component(component) => component.summary,
        }
    }

    /// Plays it with `seed`, or else with its own, and prints it. Succeeds unless it shows a bug.
    ///
    /// # Errors
    /// A guide is given a seed, or its run lacks something that it tells of.
    pub fn show(self, seed: Option<u64>) -> Outcome {
        let demo = self.play(seed)?;
        output::line(demo.text)?;
        failure::verdict(demo.is_as_expected)
    }

    fn play(self, seed: Option<u64>) -> Result<Demo, Failure> {
        match self.0 {
            Source::Guide(guide) if seed.is_some() => Err(Failure::new(format_args!(
                "the demo of {} tells the story of one run, so it takes no --seed",
                guide.topic
            ))
            .next(format_args!("althing lab, then {}, plays it with any seed", address_of(&guide)))
            .exit_code(USAGE)),
            Source::Guide(guide) => play(&guide, &|_| {}),
            Source::Component(component) => Ok(component.play(seed)),
        }
    }
}

/// `adjust` may change the options of each run.
fn play(guide: &Guide, adjust: &dyn Fn(&mut Subject)) -> Result<Demo, Failure> {
    let protocol = &guide.flags["protocol"];
    let simulate = |protocol: &str, faults: &[String]| Run::simulate(guide, protocol, faults, adjust);
    let first = simulate(protocol, &guide.faults)?;
    let second = guide.versus.as_ref().map(|versus| simulate(versus, &guide.faults)).transpose()?;
    let mut steps = Vec::new();
    for step in guide.steps.iter().filter(|step| step.print.is_some() || step.versus_print.is_some()) {
        steps.push((step, step.faults.as_ref().map(|faults| simulate(protocol, faults)).transpose()?));
    }

    let failed = steps.iter().filter_map(|(_, own)| own.as_ref()).filter(|run| run.violation().is_some());
    let others: Vec<&Run> = second.iter().chain(failed).collect();
    let violated = first.violation().map(|event| &*event.name);
    let is_as_expected =
        violated == guide.violates.as_deref() && others.iter().all(|run| run.violation().is_none());

    let mut paragraphs = vec![format!("{}.\n{}", guide.summary, wrap(&legend(guide, &first), ""))];
    if is_as_expected {
        for (number, (step, own)) in (1..).zip(&steps) {
            paragraphs.push(match own {
                Some(own) => tell(number, step, own, None)?,
                None => tell(number, step, &first, second.as_ref())?,
            });
        }
    } else {
        paragraphs.push("The run did not end as its guide expects. This is a bug in Althing.".to_owned());
    }
    let mut ending: Vec<String> =
        [&first].into_iter().chain(others).map(|run| wrap(&verdict::of(run), INDENT)).collect();
    ending.push(format!("To change the run: `althing lab`, then {}", address_of(guide)));
    paragraphs.push(ending.join("\n"));
    Ok(Demo { text: paragraphs.join("\n\n"), is_as_expected })
}

fn address_of(guide: &Guide) -> String {
    format!("http://127.0.0.1:{}/#guide={}", crate::PORT, guide.name)
}

fn legend(guide: &Guide, run: &Run) -> String {
    let nodes = &guide.flags["nodes"];
    let legend = format!("n1 to n{nodes} are simulated servers, and the lines with │ come from their run.");
    let mut excerpts = guide.steps.iter().filter_map(|step| step.print.as_ref());
    if excerpts.any(|excerpt| matches!(excerpt.state, Some(View::Logs))) {
        format!("{legend} {}", log::legend(&run.terms))
    } else {
        legend
    }
}

fn tell(number: usize, step: &Step, first: &Run, second: Option<&Run>) -> Result<String, Failure> {
    let mut rows = Vec::new();
    for (run, excerpt) in [(Some(first), &step.print), (second, &step.versus_print)] {
        let (Some(run), Some(excerpt)) = (run, excerpt) else { continue };
        let mut lines = events::select(run, excerpt, step.at);
        events::check(run, excerpt, step.at, &lines)?;
        if let Some(view) = &excerpt.state {
            lines.extend(state::lines(run, view, run::time(step.at)));
        }
        let label = if second.is_some() { run.protocol.as_str() } else { "" };
        rows.extend(line::merge(lines).iter().map(|line| line.cells(label)));
    }
    Ok(paragraph(number, &step.title, &step.text, &rows))
}

fn paragraph(number: usize, title: &str, text: &str, rows: &[[String; 4]]) -> String {
    let mut text = wrap(&format!("{number}. {title}. {text}"), INDENT);
    for line in line::align(rows) {
        text.push_str(&format!("\n{INDENT}│ {line}"));
    }
    text
}

/// `indent` begins every line but the first.
fn wrap(text: &str, indent: &str) -> String {
    let mut lines: Vec<String> = Vec::new();
    for word in text.split(' ') {
        match lines.last_mut() {
            Some(line) if line.chars().count() + word.chars().count() < WIDTH => line.extend([" ", word]),
            Some(_) => lines.push(format!("{indent}{word}")),
            None => lines.push(word.to_owned()),
        }
    }
    lines.join("\n")
}

//! `althing demo TOPIC`: a guide in the terminal.
//!
//! ```text
//!   guide ──▶ run (a trace) ──▶ events, messages ──▶ line ──▶ each step's text and lines, then the verdict
//!                          └──▶ state, log, balancing ──┘
//! ```
//!
//! **Invariant:** a guide only selects lines. Their values, and the verdict, come from the trace.

mod balancing;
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

use std::process::ExitCode;

use report::failure::{Failure, Outcome};
use report::output;
use sim_cli::traced::Subject;

use crate::guide::{Guide, Step, View};
use run::Run;

/// In characters.
const WIDTH: usize = 100;
const INDENT: &str = "   ";

/// A guide, played.
struct Demo {
    text: String,
    is_as_expected: bool,
}

/// Plays a guide and prints it. Succeeds if its runs end as the guide expects.
///
/// # Errors
/// A run lacks something that the guide tells of.
pub fn show(guide: &Guide) -> Outcome {
    let demo = play(guide, &|_| {})?;
    output::line(demo.text)?;
    Ok(if demo.is_as_expected { ExitCode::SUCCESS } else { ExitCode::FAILURE })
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
    let is_as_expected = first.violation().map(|event| &*event.name) == guide.violates.as_deref()
        && others.iter().all(|run| run.violation().is_none());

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
    ending.push(format!(
        "To change the run: `althing lab`, then http://127.0.0.1:{}/#guide={}",
        crate::PORT,
        guide.name
    ));
    paragraphs.push(ending.join("\n"));
    Ok(Demo { text: paragraphs.join("\n\n"), is_as_expected })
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
        let mut lines = events::select(run, excerpt, step.at)?;
        if let Some(view) = &excerpt.state {
            lines.extend(state::lines(run, view, run::time(step.at)));
        }
        let label = if second.is_some() { run.protocol.as_str() } else { "" };
        rows.extend(line::merge(lines).iter().map(|line| line.cells(label)));
    }
    let mut text = wrap(&format!("{number}. {}. {}", step.title, step.text), INDENT);
    for row in line::align(&rows) {
        text.push_str(&format!("\n{INDENT}│ {row}"));
    }
    Ok(text)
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

//! The map of the topics. A reader picks any one topic, so each example gets a shell of its own, after the page's first example.

use anyhow::{Context, ensure};

use super::examples::Example;
use super::shell::{self, Shell};

/// Runs the examples beside one cluster. One that fails does not stop the others.
pub(super) fn run(shell: &Shell, dev: &Example, examples: &[Example]) -> anyhow::Result<()> {
    let (setup, topics) = examples.split_first().context("the page has no example")?;
    ensure!(!topics.is_empty(), "the page has no topic");
    let home = shell.new_home()?;
    // The reader's build has made this directory, and the examples keep their files in it.
    std::fs::create_dir(home.join("target"))?;
    let cluster = shell.start_in(&home, dev)?;
    let run_topic = |topic: &Example| {
        ensure!(!topic.shown.is_empty(), "the page shows no output for\n{}", topic.commands);
        shell.run_in(&home, &[setup.clone(), topic.clone()])
    };
    let errors: Vec<String> =
        topics.iter().filter_map(|topic| run_topic(topic).err()).map(|error| format!("{error:#}")).collect();
    let stopped = shell::interrupt(cluster);
    ensure!(errors.is_empty(), "{} of {} topics:\n{}", errors.len(), topics.len(), errors.join("\n"));
    stopped
}

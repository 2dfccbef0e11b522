//! The shell examples of a Markdown page, and the output that the page shows for them.

use anyhow::ensure;
use regex::Regex;

/// A `sh` block.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Example {
    pub commands: String,
    /// The `text` block directly after it, or nothing.
    pub shown: String,
}

/// Returns the examples of a page, in order.
pub(crate) fn parse(page: &str) -> Vec<Example> {
    let example = |rest: &str| {
        let (commands, after) = rest.split_once("```")?;
        let shown = after.trim_start().strip_prefix("```text\n").and_then(|text| text.split("```").next());
        Some(Example { commands: commands.to_owned(), shown: shown.unwrap_or_default().to_owned() })
    };
    page.split("```sh\n").skip(1).filter_map(example).collect()
}

impl Example {
    /// Checks that `output` has the lines that the page shows, in their order. `…` matches any text, and spacing is ignored.
    pub fn check(&self, output: &str) -> anyhow::Result<()> {
        let words = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
        let mut printed = output.lines().map(words);
        for shown in self.shown.lines().map(words).filter(|line| !matches!(line.as_str(), "" | "…")) {
            let pattern = Regex::new(&format!("^{}$", regex::escape(&shown).replace('…', ".*")))?;
            ensure!(
                printed.any(|line| pattern.is_match(&line)),
                "the page shows {shown:?}, but\n{}printed\n{output}",
                self.commands
            );
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_text_block_directly_after_the_commands_is_their_output() {
        let page = "```sh\na\n```\n\n```text\n1\n```\n```sh\nb\n```\nA URL:\n```text\nx\n```\n";
        let example =
            |commands: &str, shown: &str| Example { commands: commands.into(), shown: shown.into() };
        assert_eq!(parse(page), [example("a\n", "1\n"), example("b\n", "")]);
    }

    #[test]
    fn shown_lines_must_be_printed_whole_and_in_order() {
        let example = Example { commands: String::new(), shown: "ok, revision …\n…\n(a)  1\n".into() };
        assert!(example.check("warning\nok, revision 7\n(a)\t1\r\n").is_ok());
        for wrong in ["", "(a) 1\nok, revision 7", "ok, revision 7\n(a) 12", "ok, revision 7\na 1"] {
            assert!(example.check(wrong).is_err(), "{wrong}");
        }
    }
}

//! `althing man`: one manual page, in roff, that covers every command.

use std::io;

use clap::{Command, CommandFactory};
use clap_mangen::Man;

use crate::cli::{Cli, help};
use crate::failure::{Failure, Outcome};
use crate::output;

/// Prints the page.
///
/// # Errors
/// Standard output cannot be written.
pub fn run() -> Outcome {
    output::bytes(page().map_err(Failure::new)?.as_bytes())
}

fn page() -> io::Result<String> {
    let root = help::add_examples(Cli::command(), "althing");
    let man = Man::new(root.clone()).title("ALTHING").manual("Althing Manual");
    let mut head = Vec::new();
    man.render_title(&mut head)?;
    man.render_name_section(&mut head)?;
    man.render_synopsis_section(&mut head)?;
    man.render_options_section(&mut head)?;
    let mut page = String::from_utf8_lossy(&head).into_owned();
    page.push_str(".SH COMMANDS\n");
    append_subcommands(&root, "althing", &mut page)?;
    Ok(page)
}

/// `parent` has not been built, so its subcommands do not repeat the global options.
fn append_subcommands(parent: &Command, path: &str, page: &mut String) -> io::Result<()> {
    for command in parent.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", command.get_name());
        let man = Man::new(command.clone().bin_name(&path).disable_help_flag(true));
        let mut roff = Vec::new();
        man.render_synopsis_section(&mut roff)?;
        man.render_description_section(&mut roff)?;
        man.render_options_section(&mut roff)?;
        man.render_extra_section(&mut roff)?;
        page.push_str(&format!(".SS \"{path}\"\n"));
        // Each part comes with a section heading of its own; within a subsection it is a paragraph.
        for line in String::from_utf8_lossy(&roff).lines() {
            page.push_str(if line.starts_with(".SH") { ".PP" } else { line });
            page.push('\n');
        }
        append_subcommands(command, &path, page)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_page_covers_nested_commands_and_lists_global_options_once() {
        let page = page().unwrap();
        assert_eq!(page.matches("\n.TH ").count(), 1);
        for text in [".SS \"althing serve\"", ".SS \"althing lease grant\"", r"listen\-client\-urls"] {
            assert!(page.contains(text), "{text} is missing");
        }
        assert_eq!(page.matches("CA certificates that verify the servers").count(), 1);
        assert!(!page.contains(".SS \"althing man\""));
    }
}

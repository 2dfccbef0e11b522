//! Named numbers, read from a program's output and written into a sentence. Both use templates such as `{passed} of {total}`.

use std::collections::BTreeMap;

use serde_json::Number;

use crate::ledger::grouped;

/// Numbers by name.
pub type Figures = BTreeMap<String, Number>;

/// The whole numbers of the last line in which `template` occurs.
pub fn scan(output: &str, template: &str) -> Option<Figures> {
    let in_line = |line: &str| line.char_indices().find_map(|(at, _)| scan_start(&line[at..], template));
    output.lines().rev().find_map(in_line)
}

fn scan_start(mut text: &str, mut template: &str) -> Option<Figures> {
    let mut figures = Figures::new();
    while let Some((literal, name, rest)) = next_name(template) {
        text = text.strip_prefix(literal)?;
        let (digits, after) = text.split_at(text.find(|c: char| !c.is_ascii_digit()).unwrap_or(text.len()));
        figures.insert(name.to_owned(), digits.parse::<u64>().ok()?.into());
        (text, template) = (after, rest);
    }
    text.starts_with(template).then_some(figures)
}

/// The template with its numbers, if `figures` has them all.
pub fn fill(mut template: &str, figures: &Figures) -> Option<String> {
    let mut text = String::new();
    while let Some((literal, name, rest)) = next_name(template) {
        text += literal;
        text += &grouped(figures.get(name)?.as_u64()?);
        template = rest;
    }
    Some(text + template)
}

/// What stands before the first name, the name, and what follows it.
fn next_name(template: &str) -> Option<(&str, &str, &str)> {
    let (literal, rest) = template.split_once('{')?;
    let (name, rest) = rest.split_once('}')?;
    Some((literal, name, rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_line_that_fits_gives_its_numbers_whole() {
        let figures =
            scan("1 of 2 pass\n… 1866 of 1924 pass, it says\n3 of 4 fail", "{a} of {b} pass").unwrap();
        assert_eq!(fill("{b}, {a}.", &figures).unwrap(), "1,924, 1,866.");
        assert_eq!(fill("{a} and {c}", &figures), None);
        assert_eq!(scan("all of 2 pass", "{a} of {b} pass"), None);
    }
}

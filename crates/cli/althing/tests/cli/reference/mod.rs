//! Generates the pages of `docs/reference`, and fails when one is stale.

mod alerts;
mod commands;
mod flags;
mod metrics;
mod ports;

use std::path::{Path, PathBuf};

const UPDATE: &str = "UPDATE_DOCS=1 cargo test -p althing --test cli reference::";

/// A page's text between these lines is generated; the rest is written by hand.
const BEGIN: &str = "<!-- generated: see crates/cli/althing/tests/cli/reference -->\n";
const END: &str = "<!-- end -->\n";

fn is_updating() -> bool {
    std::env::var_os("UPDATE_DOCS").is_some()
}

struct Page {
    path: PathBuf,
    before: String,
    generated: String,
    after: String,
}

impl Page {
    fn read(name: &str) -> Page {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../../docs/reference").join(name);
        let text = std::fs::read_to_string(&path).unwrap();
        let (before, rest) = text.split_once(BEGIN).unwrap();
        let (generated, after) = rest.split_once(END).unwrap();
        Page {
            path,
            before: before.to_owned(),
            generated: generated.trim().to_owned(),
            after: after.to_owned(),
        }
    }

    fn is_current(&self, blocks: &[String]) -> bool {
        self.generated == blocks.join("\n\n")
    }

    fn check_or_update(&self, blocks: &[String]) {
        let Page { path, before, generated, after } = self;
        let current = blocks.join("\n\n");
        if is_updating() {
            return std::fs::write(path, format!("{before}{BEGIN}\n{current}\n\n{END}{after}")).unwrap();
        }
        let difference = generated.lines().zip(current.lines()).find(|(old, new)| old != new);
        assert!(self.is_current(blocks), "{} is stale: run `{UPDATE}`\n{difference:#?}", path.display());
    }
}

fn table<const N: usize>(header: [&str; N], rows: impl IntoIterator<Item = [String; N]>) -> String {
    let mut lines = vec![format!("| {} |", header.join(" | ")), format!("|{}", "---|".repeat(N))];
    lines.extend(
        rows.into_iter().map(|row| format!("| {} |", row.map(|cell| cell.replace('|', "\\|")).join(" | "))),
    );
    lines.join("\n")
}

/// `text` as code, which a link can address as if `title` were a heading there.
fn anchored(title: &str, text: &str) -> String {
    format!("<a id=\"{}\"></a>`{text}`", title.to_lowercase().replace(' ', "-"))
}

/// Plain text as one line of Markdown. Text in backquotes stays code; flags and URLs become code.
fn prose(text: impl ToString) -> String {
    let word = |word: &str| {
        let bare = word.trim_end_matches([',', ';', ':', '.', ')']);
        match bare.starts_with("--") || bare.contains("://") {
            true => format!("`{bare}`{}", &word[bare.len()..]),
            false => word.replace('<', "&lt;").replace('*', "\\*").replace('[', "\\["),
        }
    };
    let mut text = text.to_string().split_whitespace().collect::<Vec<_>>().join(" ");
    if text.ends_with(']') && text.contains("[default: ") {
        text.pop();
        text = text.replace("[default: ", "(default: ") + ")";
    }
    let parts = text.split('`').zip([false, true].into_iter().cycle()).map(|(part, is_code)| match is_code {
        true => part.to_owned(),
        false => part.split(' ').map(word).collect::<Vec<_>>().join(" "),
    });
    parts.collect::<Vec<_>>().join("`")
}

/// A comma-separated list of words as code, without the empty ones.
fn code(words: impl IntoIterator<Item = impl ToString>) -> String {
    let words = words.into_iter().map(|word| word.to_string()).filter(|word| !word.is_empty());
    words.map(|word| format!("`{word}`")).collect::<Vec<_>>().join(", ")
}

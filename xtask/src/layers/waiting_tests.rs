//! Finds tests that use the host's clock or ports in a crate that has moved to `sim-test`. It relies on the layout that `rustfmt` gives.

use std::fs;
use std::path::Path;

use crate::docs::files;

/// What a plain `#[test]` may not call.
const HOST_CALLS: [&str; 2] = ["thread::sleep(", "::bind("];

/// Describes each such test in the crate at `folder`.
pub(super) fn check(folder: &Path) -> anyhow::Result<Vec<String>> {
    let mut faults = Vec::new();
    if !fs::read_to_string(folder.join("Cargo.toml"))?.contains("sim-test") {
        return Ok(faults);
    }
    for file in files(folder, "rs")? {
        for line in unsimulated_tests(&fs::read_to_string(&file)?) {
            faults.push(format!("{}:{line}: use `#[sim_test::test]`, or its option `real`", file.display()));
        }
    }
    Ok(faults)
}

/// The numbers of their attributes' lines.
fn unsimulated_tests(source: &str) -> Vec<usize> {
    let mut numbers = Vec::new();
    for (index, line) in source.lines().enumerate() {
        let code = line.trim_start();
        let calls_host = || {
            let end = format!("{}}}", &line[..line.len() - code.len()]);
            let mut body = source.lines().skip(index).take_while(|line| *line != end);
            body.any(|line| HOST_CALLS.iter().any(|call| line.contains(call)))
        };
        if code.starts_with("#[tokio::test") || (code == "#[test]" && calls_host()) {
            numbers.push(index + 1);
        }
    }
    numbers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_tests_that_wait_or_bind_without_simulation_are_named() {
        let source = [
            "#[tokio::test]\nasync fn a() {\n}",
            "#[test]\nfn pure() {\n}",
            "#[sim_test::test]\nfn b() {\n    thread::sleep(SECOND);\n}",
            "#[test]\nfn c() {\n    if x {\n    }\n    TcpListener::bind(ANY);\n}",
        ];
        assert_eq!(unsimulated_tests(&source.join("\n")), [1, 11]);
    }
}

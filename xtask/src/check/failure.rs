//! Says in a few lines why jobs failed, because a CI service may show only the end of a run.

/// For all failures together.
const LINES_MAX: usize = 20;

const LINE_CHARS_MAX: usize = 400;

/// How a test program's crash shows in the output of `cargo test`.
const CRASH_SIGNS: [&str; 2] = ["has overflowed its stack", "(signal: "];

pub struct Failure {
    pub job: String,
    pub log: String,
}

/// Gives each failure an equal share of the lines.
pub fn explain(failures: &[Failure]) -> Vec<String> {
    let mut lines = Vec::new();
    for Failure { job, log } in failures.iter().take(LINES_MAX) {
        let reasons = reasons(log, (LINES_MAX / failures.len()).max(1));
        lines.extend(reasons.iter().map(|reason| format!("{job}: {reason:.LINE_CHARS_MAX$}")));
    }
    lines
}

/// The tests that failed, or else the end of the log.
fn reasons(log: &str, count: usize) -> Vec<String> {
    let lines: Vec<&str> =
        log.lines().filter(|line| !is_backtrace(line)).map(str::trim).filter(|it| !it.is_empty()).collect();
    let sections = lines.chunk_by(|_, next| test_name(next).is_none() && *next != "failures:");
    let mut tests: Vec<String> = sections.filter_map(failed_test).collect();
    if log.contains("error: test failed") {
        let crashes = lines.iter().filter(|line| CRASH_SIGNS.iter().any(|sign| line.contains(sign)));
        tests.extend(crashes.map(ToString::to_string));
    }
    if tests.is_empty() {
        return lines[lines.len().saturating_sub(count)..].iter().map(ToString::to_string).collect();
    }
    if tests.len() > count {
        let left_out = tests.split_off(count).len();
        tests[0].insert_str(0, &format!("({left_out} more in the log) "));
    }
    tests
}

/// A test's name and its last panic or error. It may have caught the earlier panics.
fn failed_test(section: &[&str]) -> Option<String> {
    let (heading, output) = section.split_first()?;
    let name = test_name(heading)?;
    let start = output.iter().rposition(|line| line.contains(" panicked at ") || line.starts_with("Error: "));
    let text = output[start.unwrap_or(0)..].join(" ");
    Some(format!("{name}: {}", &text[text.find("panicked at ").unwrap_or(0)..]))
}

fn test_name(heading: &str) -> Option<&str> {
    heading.strip_prefix("---- ")?.strip_suffix(" stdout ----")
}

/// A frame's number is aligned to four columns. The causes of an `anyhow` error are numbered too, but in five columns.
fn is_backtrace(line: &str) -> bool {
    let is_frame = |number: &str| number.len() == 4 && number.trim_start().parse::<u32>().is_ok();
    line.split_once(": ").is_some_and(|(number, _)| is_frame(number))
        || line.starts_with("             at ")
        || line.eq_ignore_ascii_case("stack backtrace:")
        || line.contains("`RUST_BACKTRACE=")
}

#[cfg(test)]
mod tests {
    use super::*;

    const TESTS: &str = "
failures:
---- log::syncs stdout ----
thread 'log::syncs' (7) panicked at src/planted.rs:1:1:
caught
thread 'log::syncs' (7) panicked at src/log.rs:72:9:
not durable
stack backtrace:
   0: core::panicking::panic_fmt
             at core/src/panicking.rs:80:14
---- log::opens stdout ----
Error: no such file
failures:
    log::opens
    log::syncs
error: test failed, to rerun pass `-p node --lib`
thread 'nests' (9) has overflowed its stack
error: 2 targets failed:";

    #[test]
    fn failed_tests_are_named_with_their_panics_errors_and_crashes() {
        assert_eq!(
            reasons(TESTS, 3),
            [
                "log::syncs: panicked at src/log.rs:72:9: not durable",
                "log::opens: Error: no such file",
                "thread 'nests' (9) has overflowed its stack"
            ]
        );
        assert!(reasons(TESTS, 1)[0].starts_with("(2 more in the log) log::syncs"));
    }

    #[test]
    fn another_log_gives_its_end_without_the_backtrace() {
        let log = "Caused by:\n    0: no leader\n\nStack backtrace:\n  10: main\nerror: e2e ended";
        assert_eq!(reasons(log, 2), ["0: no leader", "error: e2e ended"]);
    }

    #[test]
    fn failures_share_the_lines() {
        for count in [1, 4, 50] {
            let failure = |job: usize| Failure { job: job.to_string(), log: "why\n".repeat(100) };
            let lines = explain(&(1..=count).map(failure).collect::<Vec<_>>());
            assert_eq!(lines[LINES_MAX - 1..], [format!("{}: why", count.min(LINES_MAX))]);
        }
    }
}

//! Finds statics that simulated members would share. It relies on the layout that `rustfmt` gives.

use std::path::Path;
use std::{fs, io};

/// How the types begin whose statics never change. Any other type may hide a lock or an atomic.
const IMMUTABLE: [&str; 16] = [
    "[[u8;",
    "[Asset;",
    "[Endpoint;",
    "[Method;",
    "[u8;",
    "Alphabet ",
    "Endpoint ",
    "HeaderName ",
    "LazyLock<BTreeMap<&str, Described>>",
    "LazyLock<BTreeMap<&str, Vec<&Spec>>>",
    "LazyLock<BTreeSet<&str>>",
    "LazyLock<DescriptorPool>",
    "LazyLock<Reader>",
    "LazyLock<RouteTable<",
    "LazyLock<Vec<(&str, String)>>",
    "LazyLock<Vec<[Vec<u8>;",
];

/// Describes each shared static in the source at or below `path`, except in tests and in the simulator's hooks.
pub(super) fn check(path: &Path) -> io::Result<Vec<String>> {
    let mut faults = Vec::new();
    if path.file_stem().is_some_and(|name| name == "tests" || name == "simulated") {
        return Ok(faults);
    }
    if path.is_dir() {
        for entry in fs::read_dir(path)? {
            faults.extend(check(&entry?.path())?);
        }
    } else if path.extension().is_some_and(|extension| extension == "rs") {
        for name in shared_statics(&fs::read_to_string(path)?) {
            faults.push(format!(
                "{}: declare {name} in `sim_hooks::process_local!`, or list its type as immutable in {}",
                path.display(),
                file!()
            ));
        }
    }
    Ok(faults)
}

fn shared_statics(source: &str) -> Vec<&str> {
    let (mut names, mut lines) = (Vec::new(), source.lines());
    while let Some(line) = lines.next() {
        let code = line.trim_start();
        if ["process_local! {", "thread_local! {", "task_local! {", "mod tests {"]
            .iter()
            .any(|start| code.ends_with(start))
        {
            let end = format!("{}}}", &line[..line.len() - code.len()]);
            lines.find(|line| *line == end);
        }
        let item =
            code.strip_prefix("pub").and_then(|rest| rest.split_once(' ')).map_or(code, |(_, item)| item);
        if let Some((name, rest)) = item.strip_prefix("static ").and_then(|item| item.split_once(':'))
            && !IMMUTABLE.iter().any(|start| rest.trim_start().starts_with(start))
        {
            names.push(name);
        }
    }
    names
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_statics_that_can_change_and_are_not_local_count() {
        let source = "
env::process_local! {
    static LOCAL: LazyLock<Pool> = LazyLock::new(|| {
    });
    static ALSO_LOCAL: AtomicU64 = AtomicU64::new(0);
}
pub(crate) static WRAPPED: Counter = Counter::new();
static NAME: HeaderName = HOST;
pub fn next(name: &'static str, by: u64) {
    static INNER: AtomicU64 = AtomicU64::new(0);
}
mod tests {
    static IN_TEST: AtomicU64 = AtomicU64::new(0);
}";
        assert_eq!(shared_statics(source), ["WRAPPED", "INNER"]);
    }
}

//! Counts, compared with a JSON file that has a budget for each.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;

use anyhow::{Context, ensure};

type Budgets = BTreeMap<String, f64>;

/// What one request was measured to cost.
pub struct Count {
    /// Its key in the file.
    pub name: String,
    /// For one request.
    pub value: f64,
    /// The part of its budget by which it may be over.
    pub tolerance: f64,
}

/// Prints each count beside its budget in `file`.
///
/// # Errors
/// A count is over its budget by more than its tolerance, or has no budget. The message suggests `command` to accept the counts.
pub fn check(file: &Path, counts: &[Count], command: &str) -> anyhow::Result<()> {
    let budgets = load(file)?;
    for Count { name, value, .. } in counts {
        let beside = |budget: &f64| format!("budget {budget}, {:+.1} %", 100.0 * (value / budget - 1.0));
        println!(
            "{name}: {} ({})",
            rounded(*value),
            budgets.get(name).map_or("no budget".to_owned(), beside)
        );
    }
    let exceeded = exceeded(&budgets, counts);
    ensure!(
        exceeded.is_empty(),
        "over budget: {}. If that is intended, run `{command}` and commit the change",
        exceeded.join("; ")
    );
    Ok(())
}

/// Makes the counts their own budgets. The file's other budgets stay.
///
/// # Errors
/// The file cannot be read or written.
pub fn write(file: &Path, counts: &[Count]) -> anyhow::Result<()> {
    let mut budgets = load(file)?;
    for Count { name, value, .. } in counts {
        let old = budgets.insert(name.clone(), rounded(*value));
        println!(
            "{name}: {} (was {})",
            rounded(*value),
            old.map_or("missing".to_owned(), |it| it.to_string())
        );
    }
    fs::write(file, serde_json::to_string_pretty(&budgets)? + "\n")
        .with_context(|| format!("cannot write {}", file.display()))
}

fn load(file: &Path) -> anyhow::Result<Budgets> {
    let read = || anyhow::Ok(serde_json::from_slice(&fs::read(file)?)?);
    read().with_context(|| format!("cannot read {}", file.display()))
}

fn exceeded<'a>(budgets: &Budgets, counts: &'a [Count]) -> Vec<&'a str> {
    let fits = |count: &Count| {
        budgets.get(&count.name).is_some_and(|it| count.value <= it * (1.0 + count.tolerance))
    };
    counts.iter().filter(|count| !fits(count)).map(|count| count.name.as_str()).collect()
}

fn rounded(value: f64) -> f64 {
    if value < 100.0 { (value * 100.0).round() / 100.0 } else { value.round() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_count_fails_beyond_its_tolerance_or_without_a_budget() {
        let budgets = Budgets::from([("set".to_owned(), 1_000.0)]);
        for (name, value, fails) in
            [("set", 500.0, false), ("set", 1_029.0, false), ("set", 1_031.0, true), ("get", 1.0, true)]
        {
            assert_eq!(exceeded(&budgets, &[count(name, value)]), Vec::from_iter(fails.then_some(name)));
        }
    }

    #[test]
    fn writing_some_counts_keeps_the_other_budgets() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, r#"{"get": 1, "set": 2}"#).unwrap();
        write(file.path(), &[count("set", 3.004)]).unwrap();
        let expected = Budgets::from([("get".to_owned(), 1.0), ("set".to_owned(), 3.0)]);
        assert_eq!(load(file.path()).unwrap(), expected);
    }

    fn count(name: &str, value: f64) -> Count {
        Count { name: name.to_owned(), value, tolerance: 0.03 }
    }
}

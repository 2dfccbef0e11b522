//! The alerts in `ops/`, in a shorter time.

use regex::{Captures, Regex};

/// A minute of the rules is a second here: what has to last, and what is looked back on. Thresholds stay what they are.
pub const FACTOR: u64 = 60;

/// The rules with every `for:` and every range divided by [`FACTOR`].
pub fn shortened(rules: &str) -> String {
    let times = Regex::new(r"(for: |\[)(\d+)([mh])\b").expect("it is one");
    let shorter = |found: &Captures<'_>| {
        let unit = if &found[3] == "h" { 3600 } else { 60 };
        let seconds = found[2].parse::<u64>().map_or(0, |count| count * unit);
        format!("{}{}s", &found[1], seconds / FACTOR)
    };
    times.replace_all(rules, shorter).into_owned()
}

/// The name and the severity of every alert.
pub fn alerts(rules: &str) -> Vec<(String, String)> {
    let alert = Regex::new(r"(?s)- alert: (\w+).*?severity: (\w+)").expect("it is one");
    alert.captures_iter(rules).map(|found| (found[1].to_owned(), found[2].to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_alert_is_listed_for_each_of_its_severities() {
        let rules =
            "- alert: A\n  labels:\n    severity: warning\n- alert: A\n  labels:\n    severity: critical\n";
        assert_eq!(alerts(rules), ["warning", "critical"].map(|it| ("A".to_owned(), it.to_owned())));
    }

    #[test]
    fn only_times_are_shorter() {
        let rules = "expr: rate(a_total{x=\"5m\"}[5m]) > 4 * 3600 or b[4h]\nfor: 10m\n";
        let expected = "expr: rate(a_total{x=\"5m\"}[5s]) > 4 * 3600 or b[240s]\nfor: 10s\n";
        assert_eq!(shortened(rules), expected);
    }
}

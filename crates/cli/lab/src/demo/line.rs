//! A line from a run. Equal lines of several nodes merge, so that a broadcast and its answers take one line each.

use std::collections::BTreeSet;
use std::time::Duration;

use types::Time;

#[derive(Default)]
pub struct Line {
    /// When it first happened. A state has no time.
    pub at: Option<Time>,
    pub subjects: BTreeSet<String>,
    pub receivers: BTreeSet<String>,
    /// The receivers that a copy of the message has reached.
    pub reached: BTreeSet<String>,
    pub text: String,
}

impl Line {
    pub fn new(subject: impl Into<String>, text: impl Into<String>) -> Line {
        Line { subjects: [subject.into()].into(), text: text.into(), ..Line::default() }
    }

    pub fn sent_to(mut self, receiver: String, arrives: bool) -> Line {
        self.reached.extend(arrives.then(|| receiver.clone()));
        self.receivers.insert(receiver);
        self
    }

    pub fn contains(&self, part: &str) -> bool {
        format!("{} {}", self.parties(), self.text).contains(part)
    }

    /// `label` says which of two runs it is from.
    pub fn cells(&self, label: &str) -> [String; 4] {
        let time = self.at.map(|at| format!("{:.2}s", Duration::from_nanos(at.0).as_secs_f64()));
        let text = match self.missed() {
            missed if missed.is_empty() => self.text.clone(),
            _ if self.reached.is_empty() => format!("{}, never arrived", self.text),
            missed => format!("{}, missed by {}", self.text, join(&missed)),
        };
        [label.to_owned(), time.unwrap_or_default(), self.parties(), text]
    }

    fn parties(&self) -> String {
        if self.receivers.is_empty() {
            join(&self.subjects)
        } else if !self.subjects.is_disjoint(&self.receivers) {
            format!("{} → others", join(&self.subjects))
        } else {
            format!("{} → {}", join(&self.subjects), join(&self.receivers))
        }
    }

    fn missed(&self) -> BTreeSet<String> {
        &self.receivers - &self.reached
    }

    /// Whether both go to the same nodes, or each to all others of one group.
    fn has_audience_of(&self, other: &Line) -> bool {
        let is_same_group = &self.subjects | &self.receivers == &other.subjects | &other.receivers;
        (self.receivers == other.receivers || is_same_group) && self.missed() == other.missed()
    }
}

pub fn merge(lines: Vec<Line>) -> Vec<Line> {
    let by_sender = merge_if(lines, |one, other| one.subjects == other.subjects);
    merge_if(by_sender, Line::has_audience_of)
}

fn merge_if(lines: Vec<Line>, fits: fn(&Line, &Line) -> bool) -> Vec<Line> {
    let mut merged: Vec<Line> = Vec::new();
    for line in lines {
        match merged.iter_mut().find(|earlier| earlier.text == line.text && fits(earlier, &line)) {
            Some(earlier) => {
                earlier.subjects.extend(line.subjects);
                earlier.receivers.extend(line.receivers);
                earlier.reached.extend(line.reached);
            }
            None => merged.push(line),
        }
    }
    merged
}

/// Pads the cells into columns, and leaves out the empty columns.
pub fn align(rows: &[[String; 4]]) -> Vec<String> {
    let widths: [usize; 4] =
        std::array::from_fn(|column| rows.iter().map(|row| row[column].chars().count()).max().unwrap_or(0));
    let pad = |row: &[String; 4]| {
        let cells = row.iter().zip(widths).filter(|(_, width)| *width > 0);
        let cells: Vec<String> = cells.map(|(cell, width)| format!("{cell:width$}")).collect();
        cells.join("  ").trim_end().to_owned()
    };
    rows.iter().map(pad).collect()
}

fn join(names: &BTreeSet<String>) -> String {
    names.iter().map(String::as_str).collect::<Vec<_>>().join(",")
}

//! The rounds of a run of `balancer`, in each of which every policy sends every user to a backend.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use event_schema::{Event, Value};
use types::Time;

use super::line::Line;
use super::run::{Run, field, is_extension, list, number};

/// How many of the ring's positions are drawn.
const ARC: usize = 72;

/// A part of the hash ring, with the users on it.
pub fn ring(run: &Run, at: Time) -> Vec<Line> {
    let Some(round) = rounds(run, at).next() else { return Vec::new() };
    let positions = numbers(field(round, "positions"));
    let users: String =
        busiest_arc(round).map(|at| if positions.contains(&(at as u64)) { '^' } else { ' ' }).collect();
    vec![
        Line::new("part of the ring", arc(round)),
        Line::new("users on it", users),
        Line::new("", "(a digit is the backend that owns that stretch: 2 is n2)"),
        Line::new("users in all", shares(round, "ring")),
    ]
}

/// What has changed on the ring since the round before, and what `hash % backends` would have done to the same users.
pub fn moves(run: &Run, at: Time) -> Vec<Line> {
    let mut rounds = rounds(run, at);
    let (Some(now), Some(before)) = (rounds.next(), rounds.next()) else { return Vec::new() };
    let mut moves: BTreeMap<(u64, u64), usize> = BTreeMap::new();
    for pair in moved(before, now, "ring") {
        *moves.entry(pair).or_default() += 1;
    }
    let count: usize = moves.values().sum();
    let moves: Vec<String> =
        moves.iter().map(|((from, to), count)| format!("{count} from n{from} to n{to}")).collect();
    let positions = numbers(field(now, "positions"));
    let users = positions.len();
    let [old, new] = [before, now].map(|round| backends(round).len() as u64);
    let by_modulo = positions.iter().filter(|hash| hash.checked_rem(old) != hash.checked_rem(new)).count();
    vec![
        Line::new("before", arc(before)),
        Line::new("after", arc(now)),
        Line::new("on the ring", format!("{count} of {users} users moved: {}", moves.join(", "))),
        Line::new(
            "by modulo",
            format!("{by_modulo} of {users} would move, from hash % {old} to hash % {new}"),
        ),
    ]
}

pub fn policies(run: &Run, at: Time, names: &[String]) -> Vec<Line> {
    let mut rounds = rounds(run, at);
    let (Some(now), Some(before)) = (rounds.next(), rounds.next()) else { return Vec::new() };
    let line = |name: &String| {
        let (_, mean) = result(now, name)?;
        let moved = moved(before, now, name).len();
        Some(Line::new(
            name,
            format!("requests {}   mean {mean:3} ms   {moved:2} users moved", shares(now, name)),
        ))
    };
    names.iter().filter_map(line).collect()
}

/// The latest first.
fn rounds(run: &Run, at: Time) -> impl Iterator<Item = &Event> {
    run.until(at).iter().rev().filter(|event| is_extension(event, "round"))
}

/// Each user's backend, and the mean time in milliseconds.
fn result(round: &Event, policy: &str) -> Option<(Vec<u64>, u64)> {
    list(field(round, "policies")).iter().find_map(|result| match list(result) {
        [Value::Text(name), chosen, Value::Unsigned(mean), ..] if name == policy => {
            Some((numbers(chosen), *mean))
        }
        _ => None,
    })
}

fn choices(round: &Event, policy: &str) -> impl Iterator<Item = u64> {
    result(round, policy).into_iter().flat_map(|(chosen, _)| chosen)
}

/// The old and the new backend of each user who has moved.
fn moved(before: &Event, now: &Event, policy: &str) -> Vec<(u64, u64)> {
    choices(before, policy).zip(choices(now, policy)).filter(|(old, new)| old != new).collect()
}

fn shares(round: &Event, policy: &str) -> String {
    let share = |backend: u64| {
        format!("n{backend}: {:2}", choices(round, policy).filter(|it| *it == backend).count())
    };
    backends(round).into_iter().map(share).collect::<Vec<_>>().join("  ")
}

fn backends(round: &Event) -> BTreeSet<u64> {
    numbers(field(round, "ring")).into_iter().collect()
}

fn arc(round: &Event) -> String {
    list(field(round, "ring"))[busiest_arc(round)].iter().map(Value::to_string).collect()
}

/// The positions of the ring that have the most users.
fn busiest_arc(round: &Event) -> Range<usize> {
    let users = numbers(field(round, "positions"));
    let arcs = (ARC..=list(field(round, "ring")).len()).map(|end| end - ARC..end);
    arcs.max_by_key(|arc| users.iter().filter(|user| arc.contains(&(**user as usize))).count())
        .unwrap_or(0..0)
}

fn numbers(value: &Value) -> Vec<u64> {
    list(value).iter().filter_map(number).collect()
}

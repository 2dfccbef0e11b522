//! Measuring by turns: whatever the machine does in the meantime hits everybody alike.

use std::fmt::{self, Display};

use anyhow::Context;
use serde::{Deserialize, Serialize};

/// How often, how long and with what each cluster is measured.
#[derive(Clone, Debug, PartialEq, Eq, clap::Args, Serialize, Deserialize)]
#[cfg_attr(test, derive(Default))]
pub struct Extent {
    /// How often each is measured
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    pub rounds: u32,
    /// How long each workload runs in a round
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pub seconds: u32,
    /// Clients of the loaded workloads
    #[arg(long, default_value_t = 256)]
    pub clients: u32,
    /// Connections that they share
    #[arg(long, default_value_t = 32)]
    pub conns: u32,
    /// Keys that are written first, and then chosen from
    #[arg(long, default_value_t = 100_000)]
    pub keys: u32,
    /// Bytes of a value
    #[arg(long, default_value_t = 256)]
    pub value_size: u32,
    /// One round, a second for each workload, few keys: to see that it works, not for figures
    #[arg(long, conflicts_with_all = ["rounds", "seconds", "keys"])]
    #[serde(skip)]
    pub quick: bool,
}

impl Extent {
    /// As it was asked for.
    pub fn settled(&self) -> Extent {
        match self.quick {
            true => Extent { rounds: 1, seconds: 1, keys: 2_000, ..self.clone() },
            false => self.clone(),
        }
    }
}

/// A sentence for reports.
impl Display for Extent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Extent { rounds, seconds, clients, conns, keys, value_size, .. } = self;
        write!(
            f,
            "Data on disk, fsync on; values of {value_size} bytes, {keys} keys, {clients} clients on {conns} \
             connections; medians of {rounds} rounds of {seconds} s"
        )
    }
}

/// Measures each contestant once a round, there and back, and returns what the rounds showed of each.
///
/// # Errors
/// One of them cannot be measured.
pub fn by_turns<C: Display, F: Display>(
    contestants: &[C],
    rounds: u32,
    mut measure: impl FnMut(&C) -> anyhow::Result<F>,
) -> anyhow::Result<Vec<Vec<F>>> {
    let mut found: Vec<Vec<F>> = contestants.iter().map(|_| Vec::new()).collect();
    for round in 1..=rounds {
        let mut order: Vec<usize> = (0..contestants.len()).collect();
        if round % 2 == 0 {
            order.reverse();
        }
        for index in order {
            let contestant = &contestants[index];
            let figures = measure(contestant).with_context(|| format!("{contestant} cannot be measured"))?;
            // Not among the results, which may be read by a program.
            eprintln!("round {round} of {rounds}, {contestant}: {figures}");
            found[index].push(figures);
        }
    }
    Ok(found)
}

/// The median; 0 of nothing.
pub fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    match values.len() {
        0 => 0.0,
        len if len % 2 == 1 => values[len / 2],
        len => f64::midpoint(values[len / 2 - 1], values[len / 2]),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_second_round_goes_back() {
        let mut order = String::new();
        let found = by_turns(&['a', 'b', 'c'], 3, |who| {
            order.push(*who);
            Ok(order.len())
        });
        assert_eq!(found.unwrap(), [[1, 6, 7], [2, 5, 8], [3, 4, 9]]);
        assert_eq!(order, "abccbaabc");
    }

    #[test]
    fn the_median_of_an_even_number_lies_between_two() {
        assert_eq!(median([3.0, 1.0, 2.0].into_iter()), 2.0);
        assert_eq!(median([1.0, 2.0].into_iter()), 1.5);
    }
}

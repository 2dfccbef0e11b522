//! Replays every planted bug with a seed that is known to catch it.
//!
//! A change to the simulator or a core can change what a seed does. `--update` then searches for new seeds, and rewrites
//! `known_seeds.txt`. Bugs that a regression test plants have no seed.

use std::collections::BTreeMap;
use std::error::Error;
use std::fs;

use sim_consensus::bugbank::{self, Bug};

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// One line for each bug: its name, a space, its seed.
const FILE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/known_seeds.txt");

/// Seeds that `--update` tries for one bug.
const SEARCH_SEEDS_MAX: u64 = 10_000;

fn main() -> Result<(), Box<dyn Error>> {
    let updates = std::env::args().any(|argument| argument == "--update");
    let text = fs::read_to_string(FILE)?;
    let known: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.rsplit_once(' ')).collect();
    // A failed assertion in a core counts as a catch, and needs no backtrace.
    std::panic::set_hook(Box::new(|_| {}));
    let (mut lines, mut missed) = (Vec::new(), 0);
    for bug in bugbank::all().into_iter().filter(|bug| bug.regression_test().is_none()) {
        let name = bug.name();
        let seed = known.get(name.as_str()).map(|seed| seed.parse()).transpose()?;
        match catch(bug, seed, updates) {
            Some(caught) => {
                println!("{name}: seed {} violates \"{}\"", caught.seed, bugbank::caught_by(&caught.broken));
                lines.push(format!("{name} {}\n", caught.seed));
            }
            None => {
                println!("{name}: NOT CAUGHT");
                missed += 1;
            }
        }
    }
    println!("{} planted bugs caught, {missed} missed", lines.len());
    if updates {
        fs::write(FILE, lines.concat())?;
    }
    match (missed, updates) {
        (0, _) => Ok(()),
        (_, true) => Err(format!("{SEARCH_SEEDS_MAX} seeds do not catch every bug").into()),
        (_, false) => Err("if the change was meant to alter what seeds do: cargo xtask bugbank seeds".into()),
    }
}

fn catch(bug: Bug, seed: Option<u64>, searches: bool) -> Option<bugbank::CaughtAt> {
    let replayed = seed.and_then(|seed| bugbank::run(bug, seed, 1));
    replayed.or_else(|| searches.then(|| bugbank::run(bug, 0, SEARCH_SEEDS_MAX)).flatten())
}

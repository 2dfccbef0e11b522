//! A campaign that names no mode gives each of them a share of its seeds.

use crate::args::Options;
use crate::services::{HUNG_BACKENDS, HUNG_HOLDERS, HUNG_TRANSACTIONS, SUBSCRIBERS, SYSTEM_QUOTA};

/// Consecutive seeds take turns. The length is prime, because a seed's other remainders choose its kind of fault, its archive and more.
const TURNS: [fn(&mut Options); 19] = [
    ordinary,
    |it| it.forks = true,
    |it| it.service.push(HUNG_TRANSACTIONS.to_owned()),
    ordinary,
    |it| it.bucket = true,
    |it| it.service.push(HUNG_HOLDERS.to_owned()),
    ordinary,
    |it| it.narrow = true,
    ordinary,
    |it| it.service.push(SUBSCRIBERS.to_owned()),
    ordinary,
    |it| it.lasting = true,
    ordinary,
    |it| it.service.push(HUNG_BACKENDS.to_owned()),
    ordinary,
    |it| it.service.push(SYSTEM_QUOTA.to_owned()),
    ordinary,
    |it| it.mirror = true,
    ordinary,
];

/// Adds the mode whose turn `seed` is.
pub fn choose(seed: u64, options: &mut Options) {
    TURNS[(seed % TURNS.len() as u64) as usize](options);
}

fn ordinary(_: &mut Options) {}

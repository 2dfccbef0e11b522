//! A deletion that a member writes in several steps is atomic, and values that are stored apart from their keys stay whole.

use std::net::SocketAddr;
use std::time::Duration;

use anyhow::{Context, ensure};
use serde_json::{Value, json};

use crate::{Target, Workload, kv, net};

const PAUSE: Duration = Duration::from_secs(2);

/// Few keys, but so long that their deletion does not fit in the memory of one batch.
const KEYS: usize = 28;
const KEY_BYTES: usize = 16_000;

/// Their history is never compacted, so only so many generations are written.
const GENERATIONS: usize = 6;

/// A client of `default` that writes a directory in one transaction, and deletes it in one request.
pub struct BulkDeletes;

/// The values of the directory at one revision.
#[derive(Clone, Debug)]
pub struct Listing {
    values: Vec<String>,
    /// Whether it must have its keys: yes just before an acknowledged deletion, and no at its revision.
    is_full: Option<bool>,
}

impl Workload for BulkDeletes {
    type History = Vec<Listing>;

    fn run(&self, cluster: &Target) -> anyhow::Result<Vec<Listing>> {
        let (mut history, mut generation) = (Vec::new(), 0);
        cluster.client("default", PAUSE, Ok, |&mut member| {
            if generation == GENERATIONS {
                return count(member).map(drop);
            }
            let listing = list(member)?;
            let is_empty = listing.values.is_empty();
            history.push(listing);
            if is_empty {
                generation += 1;
                net::json(member, "POST /v3/kv/txn", &json!({ "success": puts(generation) })).map(drop)
            } else {
                delete(member, &mut history)
            }
        });
        history.extend(cluster.read_everywhere("default", list)?);
        Ok(history)
    }

    fn check(history: &Vec<Listing>) -> anyhow::Result<String> {
        for Listing { values: listing, is_full } in history {
            if !is_full.unwrap_or(!listing.is_empty()) {
                ensure!(listing.is_empty(), "a deletion has left {} keys", listing.len());
                continue;
            }
            ensure!(listing.len() == KEYS, "a directory of {KEYS} keys was listed with {}", listing.len());
            let is_whole = |value: &String| listing.iter().all(|other| other == value);
            ensure!(
                (1..=GENERATIONS).map(value).any(|value| is_whole(&value)),
                "a directory has mixed or damaged values"
            );
        }
        Ok(format!("{} listings had all keys or none", history.len()))
    }
}

fn value(generation: usize) -> String {
    generation.to_string().repeat(1_000)
}

fn puts(generation: usize) -> Vec<Value> {
    let (padding, value) = ("-".repeat(KEY_BYTES), kv::encode(&value(generation)));
    let put = |key| json!({ "request_put": { "key": kv::encode(&format!("bulk/{key}{padding}")), "value": value } });
    (0..KEYS).map(put).collect()
}

fn directory() -> Value {
    json!({ "key": kv::encode("bulk/"), "range_end": kv::encode("bulk0") })
}

fn list(member: SocketAddr) -> anyhow::Result<Listing> {
    Ok(Listing { values: kv::list(member, "bulk")?.into_values().collect(), is_full: None })
}

/// Deletes the directory, and lists it as it was just before and just after.
fn delete(member: SocketAddr, history: &mut Vec<Listing>) -> anyhow::Result<()> {
    let reply = net::json(member, "POST /v3/kv/deleterange", &directory())?;
    let revision: i64 = reply["header"]["revision"].as_str().context("no revision")?.parse()?;
    // An earlier attempt that timed out may have deleted it.
    if reply["deleted"].is_string() {
        for (revision, is_full) in [(revision - 1, true), (revision, false)] {
            let values = kv::list_at(member, "bulk", revision)?.into_values().collect();
            history.push(Listing { values, is_full: Some(is_full) });
        }
    }
    Ok(())
}

/// Keeps the client busy at little cost.
fn count(member: SocketAddr) -> anyhow::Result<Value> {
    net::json(member, "POST /v3/kv/range", &json!({ "key": kv::encode("bulk/"), "count_only": true }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn half_a_deletion_and_a_value_of_another_generation_are_rejected() {
        let whole = vec![value(2); KEYS];
        let holds = |values: &[String], is_full| {
            BulkDeletes::check(&vec![Listing { values: values.to_vec(), is_full }]).is_ok()
        };
        assert!(
            holds(&whole, None) && holds(&[], None) && holds(&whole, Some(true)) && holds(&[], Some(false))
        );
        assert!(!holds(&whole[1..], None) && !holds(&[&whole[1..], &[value(1)]].concat(), None));
        assert!(!holds(&whole, Some(false)) && !holds(&[], Some(true)));
    }
}

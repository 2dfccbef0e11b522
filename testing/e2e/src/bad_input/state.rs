//! Damaged state files: the member says so and rebuilds its state by itself, in the same process.

use std::fs;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context;
use cluster::tools::Althing;
use cluster::wait::within;
use cluster::{Cluster, http};
use rustix::process::Signal;

use super::disks::{flip_a_bit_in_use, newest_segment};
use super::{claim, output_of};

/// Runs all cases.
///
/// # Errors
/// If damage goes unnoticed, or is not repaired.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    rebuilt(althing)?;
    only_copy(althing)
}

fn rebuilt(althing: &Althing) -> anyhow::Result<()> {
    let mut cluster = Cluster::plan(althing, althing.nodes())?.started()?;
    fill(althing, &cluster)?;
    let (_, expected) = ask(althing, &cluster, &["get", "", "--prefix"])?;
    type Harm = fn(&Path) -> anyhow::Result<()>;
    let harms: [(&str, Harm); 2] = [
        ("a truncated state table is rebuilt from the log", truncate_a_table),
        ("an overwritten one is rebuilt from peers, without a supervisor", overwrite_a_table_and_the_log),
    ];
    for (name, harm) in harms {
        cluster.stop(0, Signal::TERM)?;
        harm(&cluster.nodes[0].data_dir)?;
        cluster.spawn(0)?;
        let page = page_with(&cluster, "/metrics", "\nalthing_state_rebuilds_total 1")?;
        let is_well = page.contains("\nalthing_state_damaged 0") && cluster.exit_status(0)?.is_none();
        claim(name, is_well, &cluster.log_tail(0))?;
        let (_, found) = ask(althing, &cluster, &["get", "", "--prefix"])?;
        claim("     … and the member has every value", found == expected && found.len() > 100_000, &found)?;
    }
    let (code, output) = ask(althing, &cluster, &["doctor"])?;
    claim("     … and doctor suspects the disk", code == 1 && output.contains("was rebuilt"), &output)
}

fn only_copy(althing: &Althing) -> anyhow::Result<()> {
    if althing.nodes() > 3 {
        return Ok(()); // under BFT no member is alone
    }
    let mut cluster = Cluster::plan(althing, 1)?.started()?;
    fill(althing, &cluster)?;
    cluster.stop(0, Signal::TERM)?;
    overwrite_a_table_and_the_log(&cluster.nodes[0].data_dir)?;
    cluster.spawn(0)?;
    let health = page_with(&cluster, "/health", "STATE DAMAGED")?;
    claim("damage to the only copy fails /health", health.starts_with("HTTP/1.1 503"), &health)?;
    page_with(&cluster, "/metrics", "\nalthing_catching_up 0")?;
    let (code, output) = ask(althing, &cluster, &["doctor"])?;
    claim("     … and doctor", code == 1 && output.contains("is damaged"), &output)?;
    let log = fs::read_to_string(&cluster.nodes[0].log)?;
    claim("     … and one log line advises a backup", log.matches("restore a backup").count() == 1, &log)
}

/// Overwrites four bytes amid the rows of a stopped member. The log loses an entry too, so that it cannot replace them.
fn overwrite_a_table_and_the_log(data_dir: &Path) -> anyhow::Result<()> {
    flip_a_bit_in_use(&newest_segment(data_dir)?)?;
    let table = fs::File::options().write(true).open(largest_table(data_dir)?)?;
    Ok(table.write_all_at(b"XXXX", table.metadata()?.len() / 3)?)
}

/// Empties the largest table of a stopped member.
pub(crate) fn truncate_a_table(data_dir: &Path) -> anyhow::Result<()> {
    Ok(fs::write(largest_table(data_dir)?, [])?)
}

fn largest_table(data_dir: &Path) -> anyhow::Result<PathBuf> {
    let tables = fs::read_dir(data_dir.join("member/state/keyspaces/1/tables"))?.flatten();
    let largest = tables.max_by_key(|table| table.metadata().map_or(0, |metadata| metadata.len()));
    Ok(largest.context("the state has no table")?.path())
}

fn fill(althing: &Althing, cluster: &Cluster) -> anyhow::Result<()> {
    for index in 0..5 {
        let value = format!("value-{}", "v".repeat(25_000));
        let (code, output) = ask(althing, cluster, &["put", &format!("key{index}"), &value])?;
        anyhow::ensure!(code == 0, "the cluster cannot be filled:\n{output}");
    }
    Ok(())
}

/// Runs a client command against the first member.
fn ask(althing: &Althing, cluster: &Cluster, command: &[&str]) -> anyhow::Result<(i32, String)> {
    let endpoint = format!("--endpoints=127.0.0.1:{}", cluster.nodes[0].client_port);
    output_of(&althing.binary, &[&[endpoint.as_str()], command].concat())
}

/// Waits until a page of the first member holds `text`.
fn page_with(cluster: &Cluster, path: &str, text: &str) -> anyhow::Result<String> {
    let page = within(Duration::from_secs(90), &format!("{path} says {text:?}"), || {
        Ok(http::get(cluster.nodes[0].address("default"), path).ok().filter(|page| page.contains(text)))
    });
    cluster.explain(page)
}

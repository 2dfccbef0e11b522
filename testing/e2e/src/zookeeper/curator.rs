//! Curator's recipes, with a client at each member.

use cluster::tools::Althing;

use super::java::{FRUGAL_FLAGS, JavaClient};
use super::members;

const RECIPES: [&str; 5] = ["mutex", "read-write-lock", "semaphore", "leader-latch", "cache"];

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let cluster = members::start(althing, 3)?;
    let mut client = JavaClient::start("Recipes", &FRUGAL_FLAGS, &[&members::connection_string(&cluster)])?;
    for recipe in RECIPES {
        println!("Curator's {recipe}: {}", client.ask(recipe)?);
    }
    Ok(())
}

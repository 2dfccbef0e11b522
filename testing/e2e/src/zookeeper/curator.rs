//! Curator's recipes, with a client at each member.

use super::deployment::Deployment;
use super::java::{FRUGAL_FLAGS, JavaClient};
use cluster::tools::Althing;

const RECIPES: [&str; 5] = ["mutex", "read-write-lock", "semaphore", "leader-latch", "cache"];

pub(super) fn run(althing: &Althing) -> anyhow::Result<()> {
    let deployment = Deployment::start(althing, 3)?;
    let mut client = JavaClient::start("Recipes", &FRUGAL_FLAGS, &[&deployment.hosts()])?;
    for recipe in RECIPES {
        println!("Curator's {recipe}: {}", client.ask(recipe)?);
    }
    Ok(())
}

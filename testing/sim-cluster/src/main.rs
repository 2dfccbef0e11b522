//! `cargo xtask sim cluster`.

#[cfg(all(target_os = "linux", target_env = "gnu"))]
use sim_cluster::main;

#[cfg(not(all(target_os = "linux", target_env = "gnu")))]
fn main() -> anyhow::Result<()> {
    anyhow::bail!("the simulation of the whole server needs Linux and glibc")
}

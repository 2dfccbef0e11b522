//! A gateway beside nginx, with one worker each, under `h2load`.

use e2e::gateway::deployment::Deployment;

use super::{Row, Run, Unit};
use crate::gateway::{self, Load, Rivals};

const IDLE_CONNECTIONS: u32 = 8_000;

pub fn measure(run: &mut Run) -> anyhow::Result<()> {
    gateway::raise_descriptor_limit()?;
    let deployments = run.start(Deployment::start)?;
    let rivals = Rivals::start(deployments[0].cluster.dir(), IDLE_CONNECTIONS)?;
    let ours = deployments
        .iter()
        .map(|it| gateway::route_to(it, rivals.origin_port))
        .collect::<anyhow::Result<Vec<_>>>()?;
    // Once and first, while no freed memory can be reused.
    let idle = [&rivals.nginx]
        .into_iter()
        .chain(&ours)
        .map(|proxy| gateway::idle_connection_bytes(proxy, IDLE_CONNECTIONS));
    let idle = idle.collect::<anyhow::Result<Vec<_>>>();
    run.add(
        idle.map(|bytes| Row::new(("nginx", "idle connection", Unit::Bytes), Some(bytes[0]), &bytes[1..])),
    );
    let seconds = run.extent.seconds;
    run.compare(("nginx", "HTTP/1.1 request", Unit::CpuMicroseconds), &rivals.nginx, &ours, |proxy| {
        Ok(gateway::measure(proxy, Load::Saturation, seconds)?.cpu_us_per_request)
    });
    Ok(())
}

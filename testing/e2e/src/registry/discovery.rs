//! Prometheus and Traefik find their targets in the registry, and follow its changes.

use std::collections::BTreeSet;
use std::fs;
use std::process::Command;

use anyhow::ensure;
use cluster::free_ports;
use cluster::process::Process;
use cluster::process::with_log;
use cluster::tools::Althing;
use cluster::wait::until_ok;
use serde_json::{Value, json};

use super::setup;
use super::setup::{Backend, await_backends, conda_program, get, put};

const JOBS: [&str; 2] = ["consul_sd", "http_sd"];

pub fn prometheus(althing: &Althing) -> anyhow::Result<()> {
    let program = conda_program("prometheus")?;
    let registry = setup::start(althing)?;
    let (blue, green) = (Backend::start("blue")?, Backend::start("green")?);
    blue.register(&registry, &["scrape"])?;

    let (dir, port) = (registry.dir(), free_ports(1)?[0].0);
    fs::write(dir.join("prometheus.yaml"), prometheus_config(registry.port("default", 1)).to_string())?;
    let (_prometheus, log) = Process::logged(
        registry.dir(),
        Command::new(program)
            .current_dir(dir)
            .args(["--config.file=prometheus.yaml", &format!("--web.listen-address=127.0.0.1:{port}")]),
    )?;
    with_log(&log, await_targets(port, "blue"))?;
    println!("ok   Prometheus scrapes a registered instance, by consul_sd and by http_sd");

    green.register(&registry, &["scrape"])?;
    put(registry.port("default", 0), "/v1/agent/service/deregister/blue", &Value::Null)?;
    with_log(&log, await_targets(port, "green"))?;
    println!("ok   both follow a registration and a deregistration");
    Ok(())
}

fn prometheus_config(port: u16) -> Value {
    let consul = json!({
        "server": format!("127.0.0.1:{port}"),
        "tags": ["scrape"],
        "refresh_interval": "1s",
    });
    let http = json!({
        "url": format!("http://127.0.0.1:{port}/althing/v1/registry/prometheus?tag=scrape"),
        "refresh_interval": "1s",
    });
    let id_from = |label: &str| json!([{ "source_labels": [label], "target_label": "id" }]);
    json!({
        "global": { "scrape_interval": "1s" },
        "scrape_configs": [
            { "job_name": JOBS[0], "consul_sd_configs": [consul], "relabel_configs": id_from("__meta_consul_service_id") },
            { "job_name": JOBS[1], "http_sd_configs": [http], "relabel_configs": id_from("__meta_althing_service_id") },
        ],
    })
}

/// Waits until each job has one target, which is `id` and has been scraped.
fn await_targets(port: u16, id: &str) -> anyhow::Result<()> {
    let expected: BTreeSet<String> = JOBS.iter().map(|job| json!([job, id, "up"]).to_string()).collect();
    until_ok(&format!("Prometheus scrapes only {id}"), || {
        let answer = get(port, "/api/v1/targets")?;
        let targets = answer["data"]["activeTargets"].as_array().into_iter().flatten();
        let describe =
            |target: &Value| json!([target["labels"]["job"], target["labels"]["id"], target["health"]]);
        let found: BTreeSet<String> = targets.map(|target| describe(target).to_string()).collect();
        ensure!(found == expected, "its targets are {found:?}");
        Ok(())
    })
}

pub fn traefik(althing: &Althing) -> anyhow::Result<()> {
    let program = conda_program("traefik")?;
    // In watch mode the refresh interval is out of reach, so only blocking queries can bring the changes.
    for (mode, options) in
        [("polling", &["refreshinterval=1s"][..]), ("watching", &["refreshinterval=1h", "watch=true"])]
    {
        let registry = setup::start(althing)?;
        let port = free_ports(1)?[0].0;
        let address = format!("endpoint.address=127.0.0.1:{}", registry.port("default", 1));
        let provider = ["exposedbydefault=false", &address].into_iter().chain(options.iter().copied());
        let (_traefik, log) = Process::logged(
            registry.dir(),
            Command::new(&program)
                .current_dir(registry.dir())
                .args(["--global.checknewversion=false", "--global.sendanonymoususage=false"])
                .arg(format!("--entrypoints.web.address=127.0.0.1:{port}"))
                .args(provider.map(|option| format!("--providers.consulcatalog.{option}"))),
        )?;

        let (blue, green) = (Backend::start("blue")?, Backend::start("green")?);
        let tags = ["traefik.enable=true", "traefik.http.routers.web.rule=Host(`web.test`)"];
        blue.register(&registry, &tags)?;
        green.register(&registry, &tags)?;
        with_log(&log, await_backends(port, "web.test", &["blue", "green"]))?;
        blue.fail();
        with_log(&log, await_backends(port, "web.test", &["green"]))?;
        println!("ok   Traefik, {mode}, balances over two instances and drops the one whose check fails");
    }
    Ok(())
}

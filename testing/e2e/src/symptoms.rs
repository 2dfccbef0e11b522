//! `doctor` names outages in which every member is up: failing requests on each port, settings that differ, and obstacles to a restart.

use std::fs;
use std::io::{Read, Write};
use std::net::UdpSocket;

use anyhow::ensure;
use cluster::tools::Althing;
use cluster::wait::until_ok;
use cluster::{Cluster, http};
use operator::measured::VICTIM;
use operator::symptoms::{self, doctor_forgets, doctor_names};

const CONFIG_FILE: &str = "member.yaml";
const CONFIG: &str = "max-txn-ops: 5";

/// Runs the suite.
///
/// # Errors
/// If a check fails.
pub fn run(althing: &Althing) -> anyhow::Result<()> {
    // The cluster below has a setting that differs, so `doctor` never passes there.
    let healthy = Cluster::plan(althing, 1)?.with_ports(&["redis"])?.started()?;
    healthy.explain(rejections_can_be_kept_out_of_the_exit_code(&healthy))?;
    drop(healthy);

    let mut cluster =
        Cluster::plan(althing, 3)?.with_ports(&["redis", "zookeeper", "memcached", "dns", "gateway"])?;
    let file = cluster.dir().join(CONFIG_FILE);
    fs::write(&file, CONFIG)?;
    cluster.nodes[VICTIM].flags.push(format!("--config-file={}", file.display()));
    let cluster = cluster.started()?;
    cluster.explain(symptoms::failing_command_is_named(&cluster, "redis"))?;
    for check in [every_port, symptoms::lost_file_is_named, configuration] {
        cluster.explain(check(&cluster))?;
    }
    Ok(())
}

/// Scripts for 0.6.0 expect 0 while only an application's own requests fail.
fn rejections_can_be_kept_out_of_the_exit_code(cluster: &Cluster) -> anyhow::Result<()> {
    // These depend on how busy the machine is.
    let doctor = "doctor --warn-only cpu,disk,network,disk_slow,commits_slow,process_paused";
    let finding = "HLEN commands in keyspace redis failed: WRONGTYPE";
    let admin = cluster.althing(0);
    let provoke = || cluster.redis("redis", 0)?.expect("hlen word", "WRONGTYPE");
    until_ok("a write is accepted", || cluster.redis("redis", 0)?.expect("set word 1", "OK"))?;
    until_ok("the rejections alone decide the exit code", || {
        doctor_names(cluster, &[finding], &mut || provoke())?;
        admin.is_refused(doctor, "")?;
        provoke()?;
        admin.mentions(&format!("{doctor},requests_rejected"), finding)
    })
}

fn every_port(cluster: &Cluster) -> anyhow::Result<()> {
    let node = &cluster.nodes[0];
    let call =
        |port, target, body| http::request(http::connect(node.address(port))?, target, "", body).map(drop);
    let send = |port, bytes: &[u8]| {
        let mut stream = http::connect(node.address(port))?;
        stream.write_all(bytes)?;
        // The port may answer, or close the connection.
        stream.read_exact(&mut [0]).ok();
        anyhow::Ok(())
    };
    for line in ["put k 1", "put k 2", "compact 3"] {
        cluster.althing(0).run(line)?;
    }
    until_ok("the registry serves", || http::call(node.client_port, "GET /v1/catalog/services", ""))?;
    // A request without a route counts only if there was one.
    until_ok("a route is added", || cluster.althing(0).run("route add shop --path /shop --service shop"))?;
    until_ok("the gateway has it", || {
        let status = http::request(http::connect(node.address("gateway"))?, "GET /shop", "", "")?.status;
        ensure!(status != 404, "it has no such route");
        Ok(())
    })?;
    cluster.althing(0).run("route remove shop")?;
    let findings = [
        "reads of a given revision in keyspace default failed: etcdserver: mvcc: required revision has been compacted",
        "requests to /althing/v1/locks/acquire in keyspace default failed: invalid",
        "gateway requests failed: no route matches",
        "memcached set commands failed: object too large",
        "ZooKeeper connections in keyspace zookeeper failed: a packet was too large",
        "DNS queries failed: REFUSED",
        "because of another protocol than HTTP",
    ];
    let said = doctor_names(cluster, &findings, &mut || {
        call("default", "POST /v3/kv/range", r#"{"key": "aw==", "revision": 2}"#)?;
        call("default", "POST /v3/kv/range", r#"{"key": "eA=="}"#)?;
        call("default", "POST /althing/v1/locks/acquire", "{")?;
        call("default", "GET /v1/kv/missing", "")?;
        call("gateway", "GET /shop", "")?;
        send("default", b"*1\r\n$4\r\nPING\r\n")?;
        send("memcached", b"set large 0 0 900000000\r\n")?;
        send("zookeeper", &(1_u32 << 30).to_be_bytes())?;
        let query = b"id\0\0\0\x01\0\0\0\0\0\0\x03web\x07service\x05other\0\0\x01\0\x01";
        UdpSocket::bind((node.ip, 0))?.send_to(query, node.address("dns"))?;
        Ok(())
    })?;
    ensure!(!said.contains("/v1/kv"), "doctor takes misses for failures:\n{said}");
    println!("each port's failures are named with their reason");
    doctor_forgets(cluster, " failed: ")
}

fn configuration(cluster: &Cluster) -> anyhow::Result<()> {
    let file = cluster.dir().join(CONFIG_FILE);
    for (text, finding) in
        [("max-txn-ops: many", "not a number"), ("encryption-key-file: /nowhere", "/nowhere")]
    {
        fs::write(&file, text)?;
        let said = cluster.althing(VICTIM).output("members can-stop")?;
        ensure!(
            said.contains("its next start would fail") && said.contains(finding),
            "can-stop says {said:?}"
        );
        doctor_names(cluster, &[finding, "--max-txn-ops differs: 128 on"], &mut || Ok(()))?;
    }
    fs::write(&file, CONFIG)?;
    println!("a setting that differs, and a configuration that would not start, are named");
    doctor_forgets(cluster, "its next start would fail")
}

//! The backup routes that serve every model: what one member exports, `snapshot restore` imports through another.

use std::fs;
use std::io::{Read, Write};
use std::path::Path;

use anyhow::{Context, ensure};
use cluster::tools::Althing;
use cluster::wait::eventually;
use cluster::{Cluster, http, redis};
use serde_json::Value;

use super::members;

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let (cluster, directory) =
        (members::start(althing, &["--allow-anonymous-backups"])?, tempfile::tempdir()?);
    let (admin, file) = (cluster.althing(0), directory.path().join("backup"));
    let restore = |keyspace: &str| format!("snapshot restore {} --keyspace {keyspace}", file.display());

    // Redis, with a value that takes several parts.
    let large = "0123456789".repeat(300_000);
    admin.run("keyspace create events --model redis")?;
    admin.run("keyspace create jobs --model redis")?;
    for command in ["SET small 1".to_owned(), format!("SET large {large}")] {
        eventually(|| redis::Connection::open(port(&cluster, "events", 0)?)?.expect(&command, "OK"))?;
    }
    download(&cluster, 1, "events", &file)?;
    ensure!(admin.json(&format!("snapshot status {} --json", file.display()))?["model"] == "redis");
    admin.is_refused(&restore("events"), "is not empty")?;
    admin.run(&restore("jobs"))?;
    eventually(|| redis::Connection::open(port(&cluster, "jobs", 2)?)?.expect("GET small", "1"))?;
    ensure!(redis::Connection::open(port(&cluster, "jobs", 2)?)?.call("GET large")? == large);

    // Eventual, and a file of the wrong model.
    admin.run("keyspace create carts --model eventual")?;
    admin.run("keyspace create carts2 --model eventual")?;
    admin.is_refused(&restore("carts2"), "has the model eventual, and the backup redis")?;
    admin.is_refused(&restore("default"), "backed up by its own API")?;
    eventually(|| admin.run("put cart apples --keyspace carts"))?;
    download(&cluster, 1, "carts", &file)?;
    let whole = fs::read(&file)?;
    fs::write(&file, &whole[..whole.len() - 1])?;
    admin.is_refused(&restore("carts2"), "damaged or truncated")?;
    fs::write(&file, whole)?;
    admin.run(&restore("carts2"))?;
    admin.prints("get cart --keyspace carts2", "apples")?;

    // ZooKeeper, through members that host neither keyspace.
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../crates/tools/migrate/tests/data/zookeeper");
    admin.run("keyspace create tree --model zookeeper --replicas 1")?;
    admin.run("keyspace create tree2 --model zookeeper --replicas 1")?;
    admin.run(&format!("import {} --keyspace tree", data.display()))?;
    download(&cluster, outsider(&cluster, "tree")?, "tree", &file)?;
    cluster.althing(outsider(&cluster, "tree2")?).run(&restore("tree2"))?;
    let address = ([127, 0, 0, 1], port(&cluster, "default", 0)?).into();
    let node = |keyspace| {
        http::json(address, &format!("GET /althing/v1/zookeeper/{keyspace}/node?path=/app"), &Value::Null)
    };
    let (original, copy) = (node("tree")?, node("tree2")?);
    ensure!(original["stat"]["num_children"] == 1 && copy == original, "{copy} is not {original}");
    println!("Redis, eventual and ZooKeeper keyspaces are copied by the routes for any model");
    Ok(())
}

fn download(cluster: &Cluster, place: usize, keyspace: &str, file: &Path) -> anyhow::Result<()> {
    let (mut stream, mut answer) =
        (http::connect(("127.0.0.1", port(cluster, "default", place)?))?, Vec::new());
    write!(stream, "GET /althing/v1/backup/{keyspace} HTTP/1.0\r\nHost: localhost\r\n\r\n")?;
    stream.read_to_end(&mut answer)?;
    ensure!(answer.get(9..12) == Some(b"200"), "{}", String::from_utf8_lossy(&answer));
    let head_bytes = answer.windows(4).position(|bytes| bytes == b"\r\n\r\n").context("no body")? + 4;
    Ok(fs::write(file, &answer[head_bytes..])?)
}

/// The place of a member without a replica of a keyspace that has one.
fn outsider(cluster: &Cluster, keyspace: &str) -> anyhow::Result<usize> {
    let shown = cluster.althing(0).json(&format!("keyspace show {keyspace} --json"))?;
    let host = shown["groups"][0]["voters"][0]["name"].as_str().context("no host")?;
    (0..3).find(|place| cluster.name(*place) != host).context("every member is a host")
}

fn port(cluster: &Cluster, keyspace: &str, place: usize) -> anyhow::Result<u16> {
    Ok(cluster.url(keyspace, place).rsplit(':').next().context("no port")?.parse()?)
}

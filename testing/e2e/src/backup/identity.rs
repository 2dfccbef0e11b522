//! Nothing takes one history for another, or a copy of a member for that member.

use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, ensure};
use cluster::tools::{self, Althing};
use cluster::wait::{PATIENCE, eventually, until};
use cluster::{Client, Cluster, free_port};
use serde_json::Value;

use super::listed;
use super::undo::{plan, put_and_archive};

const OUTBOUND: [&str; 1] = ["--allow-outbound=127.0.0.1"];

pub fn run(althing: &Althing) -> anyhow::Result<()> {
    let parts: [fn(&Althing, &str) -> anyhow::Result<()>; 7] = [
        three_forks,
        mirror_of_a_repair,
        repaired_shard,
        drill,
        restores_in_place,
        false_members,
        restore_through_proxy,
    ];
    parts.into_iter().try_for_each(|part| {
        let scratch = tempfile::tempdir()?;
        part(althing, &scratch.path().join("backups").display().to_string())
    })
}

fn three_forks(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let mut cluster = start(Cluster::plan(althing, 1)?.with_flags(&["--backup-to", location]))?;
    let (admin, oldest) = (cluster.althing(0), format!("{location}-oldest"));
    admin.run("keyspace create system")?;
    let mut fences = vec![fence(&admin)?];
    admin.run(&format!("snapshot save --all {oldest}"))?;
    let mut parent = Value::from("0000000000000000");
    for _ in 0..2 {
        cluster.kill(&[0])?;
        repair(&mut cluster)?;
        fences.push(fence(&admin)?);
        let history = history_of(&admin)?;
        ensure!(history["ancestors"][0]["id"] == parent, "{history} is no child of {parent}");
        parent = history["id"].clone();
        eventually(|| {
            let newest = listed(&admin, location, &["complete"])?.pop().context("there is no backup")?;
            let manifest: Value =
                serde_json::from_slice(&fs::read(Path::new(&newest).join("manifest.json"))?)?;
            ensure!(manifest["history"] == history, "no backup has followed the fork");
            Ok(())
        })?;
    }
    let restored = start(Cluster::plan(althing, 1)?)?;
    restored.althing(0).run(&format!("snapshot restore {oldest}"))?;
    fences.push(fence(&restored.althing(0))?);
    ensure!(fences.is_sorted_by(|a, b| a < b) && fences[3] < 1 << 53, "the fences are {fences:?}");
    let history = history_of(&restored.althing(0))?;
    ensure!(history["id"].as_str() > parent.as_str(), "{history} is not above {parent}");
    ensure!(history["ancestors"][0]["until_ms"].is_i64(), "{history} lacks the lost interval");
    println!(
        "ids and fences rise through two repairs and the restore of an older backup, and a backup follows each repair"
    );
    Ok(())
}

fn mirror_of_a_repair(althing: &Althing, saved: &str) -> anyhow::Result<()> {
    let mut source =
        start(Cluster::plan(althing, 3)?.with_flags(&OUTBOUND).with_flags(&["--snapshot-count=5"]))?;
    let mut mirror = mirror_of(althing, &source, 0)?;
    let (east, west) = (source.althing(0), mirror.althing(0));
    until("the mirror learns the members", || {
        Ok(fs::read_to_string(&mirror.nodes[0].log)?.contains("also calls"))
    })?;
    source.kill(&[0])?;
    eventually(|| source.althing(1).run("put order paid"))?;
    eventually(|| west.prints("get order", "paid"))?;
    println!("a mirror goes on without the one member that it was told of");

    mirror.kill(&[0])?;
    source.kill(&[1, 2])?;
    repair(&mut source)?;
    (0..30).try_for_each(|_| fence(&east).map(drop))?;
    mirror.restart(&[0])?;
    until_diverged(&west)?;
    west.prints("get order", "paid")?;
    west.is_refused("mirror start", "--save")?;
    println!("a mirror that was away during a repair stops, and keeps the lost write");

    west.run(&format!("mirror start --save {saved}"))?;
    west.run("mirror promote")?;
    west.run("put order again")?;
    eventually(|| east.prints("get order", "again"))?;
    let repaired = history_of(&west)?;
    east.run("mirror promote --force")?;
    let promoted = history_of(&east)?;
    ensure!(promoted["ancestors"][0]["id"] == repaired["id"], "{promoted} is no child of {repaired}");
    println!("the repaired history passes through a switchover, and is the parent of a forced promotion");
    Ok(())
}

fn repaired_shard(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let archiving = ["--backup-to", location, "--backup-continuous", "--archive-interval=1s"];
    let mut source = start(Cluster::plan(althing, 3)?.with_flags(&archiving))?;
    source.althing(0).run("keyspace create orders --replicas 2")?;
    let hosts = source.voters("orders", 0)?.remove(0);
    let (admin, mirror) = (source.althing(hosts[0]), mirror_of(althing, &source, hosts[0])?);
    put_and_archive(&source, "order paid --keyspace orders")?;
    source.kill(&hosts[1..])?;
    eventually(|| admin.mentions("keyspace repair orders --i-accept-data-loss", "repaired from"))?;
    until_diverged(&mirror.althing(0))?;
    eventually(|| admin.mentions(&format!("snapshot list {location} --json"), "diverged"))?;
    admin.mentions("fork list", "by a quorum repair")?;
    println!("the repair of one shard stops a mirror, and begins a timeline");
    Ok(())
}

fn drill(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let mut production = start(plan(althing, location)?)?;
    put_and_archive(&production, "owner production")?;
    production.kill(&[0])?;
    let drill = plan(althing, location)?.with_flags(&["--restore-from", location]).started()?;
    eventually(|| drill.althing(0).prints("get owner", "production"))?;
    put_and_archive(&drill, "owner drill")?;
    let (next, restore) = (start(Cluster::plan(althing, 1)?)?, format!("snapshot restore {location}"));
    next.althing(0).is_refused(&restore, "a drill")?;
    until_doctor_says(&drill.althing(0), "althing fork promote")?;
    println!("a restore at other addresses does not supersede a production that has stored nothing since");

    drill.althing(0).run("fork promote")?;
    put_and_archive(&drill, "owner successor")?;
    eventually(|| next.althing(0).run(&restore))?;
    next.althing(0).prints("get owner", "successor")?;
    println!("it does once it is promoted");
    Ok(())
}

fn restores_in_place(althing: &Althing, location: &str) -> anyhow::Result<()> {
    let mut cluster = start(plan(althing, location)?)?;
    let restart_empty = |cluster: &mut Cluster, flags: &[&str]| {
        cluster.kill(&[0])?;
        fs::remove_dir_all(&cluster.nodes[0].data_dir)?;
        cluster.nodes[0].flags.extend(flags.iter().map(ToString::to_string));
        cluster.restart(&[0])
    };
    put_and_archive(&cluster, "owner first")?;
    restart_empty(&mut cluster, &["--restore-from", location])?;
    put_and_archive(&cluster, "owner second")?;
    restart_empty(&mut cluster, &["--restore-drill"])?;
    eventually(|| cluster.althing(0).prints("get owner", "second"))?;
    cluster.althing(0).mentions("fork list", "counts as a drill")?;
    println!("a restore at production's addresses succeeds it unattended, unless it is declared a drill");
    Ok(())
}

fn false_members(althing: &Althing, _: &str) -> anyhow::Result<()> {
    let mut cluster = start(Cluster::plan(althing, 3)?)?;
    let (admin, data_dir) = (cluster.althing(0), cluster.nodes[2].data_dir.clone());
    eventually(|| admin.run(&format!("members add late --peer-urls http://127.0.0.1:{}", free_port()?)))?;
    admin.is_refused("members remove other", "have not started")?;
    admin.run("members remove late")?;
    println!("a member that never started is removed by its name");

    let mut clone = Cluster::plan(althing, 3)?;
    cluster.kill(&[2])?;
    tools::run(Command::new("cp").arg("-a").arg(&data_dir).arg(&clone.nodes[2].data_dir))?;
    cluster.restart(&[2])?;
    clone.spawn(2)?;
    clone.wait_until_ended(2)?;
    ensure!(clone.log_tail(2).contains("may be a copy of member"), "{}", clone.log_tail(2));
    let confirmation = format!("--moved-to={}", clone.peer_url(2));
    clone.nodes[2].flags.push(confirmation);
    clone.spawn(2)?;
    until_doctor_says(&admin, &format!("runs twice: at 127.0.0.1:{}", cluster.nodes[2].peer_port))?;
    cluster.kill(&[2])?;
    cluster.restart(&[2])?;
    cluster.kill(&[1])?;
    fence(&cluster.althing(2))?;
    clone.kill(&[2])?;
    println!("beside its clone, a member restarts and makes a quorum, and doctor names the clone");

    cluster.kill(&[0, 2])?;
    cluster.nodes.iter().try_for_each(|node| fs::remove_dir_all(&node.data_dir))?;
    let mut cluster = start(cluster)?;
    cluster.kill(&[2])?;
    fs::remove_dir_all(&data_dir)?;
    fs::rename(&clone.nodes[2].data_dir, &data_dir)?;
    let confirmation = format!("--moved-to={}", cluster.peer_url(2));
    cluster.nodes[2].flags.push(confirmation);
    cluster.spawn(2)?;
    until_doctor_says(&admin, "is from another cluster")?;
    println!("the disk of an earlier cluster says what it is");
    Ok(())
}

fn restore_through_proxy(althing: &Althing, _: &str) -> anyhow::Result<()> {
    let endpoint = format!("http://127.0.0.1:{}", free_port()?);
    for variable in ["HTTP_PROXY", "AWS_PROXY_URL"] {
        let proxy = TcpListener::bind("127.0.0.1:0")?;
        proxy.set_nonblocking(true)?;
        let url = format!("http://{}", proxy.local_addr()?);
        let mut cluster = Cluster::plan(althing, 1)?.with_flags(&["--restore-from=s3://bucket/prefix"]);
        let login =
            [("AWS_ACCESS_KEY_ID", "id"), ("AWS_SECRET_ACCESS_KEY", "secret"), ("AWS_ENDPOINT", &*endpoint)];
        cluster.spawn_with(0, &[login, [(variable, &*url), ("NO_PROXY", ""), ("no_proxy", "")]].concat())?;
        let (stream, _) = eventually(|| proxy.accept().with_context(|| format!("{variable} is ignored")))?;
        stream.set_nonblocking(false)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        let request = BufReader::new(stream).lines().next().context("the proxy got no request")??;
        ensure!(request.contains(endpoint.trim_start_matches("http://")), "the proxy got {request:?}");
    }
    println!("--restore-from obeys the proxy variables");
    Ok(())
}

fn start(cluster: Cluster) -> anyhow::Result<Cluster> {
    let cluster = cluster.started()?;
    eventually(|| cluster.althing(0).run("upgrade finalize"))?;
    Ok(cluster)
}

fn mirror_of(althing: &Althing, source: &Cluster, member: usize) -> anyhow::Result<Cluster> {
    let mirror = start(Cluster::plan(althing, 1)?.with_flags(&OUTBOUND))?;
    mirror
        .althing(0)
        .run(&format!("mirror start --from http://127.0.0.1:{}", source.nodes[member].client_port))?;
    Ok(mirror)
}

/// The first member, which is down, goes on alone.
fn repair(cluster: &mut Cluster) -> anyhow::Result<()> {
    let data_dir = cluster.nodes[0].data_dir.display();
    cluster.althing(0).run(&format!("repair-quorum --data-dir {data_dir} --i-accept-data-loss"))?;
    cluster.restart(&[0])
}

fn fence(client: &Client) -> anyhow::Result<u64> {
    let said = eventually(|| client.run("put fence next"))?;
    Ok(said.split(' ').next_back().context("no revision")?.parse()?)
}

fn history_of(client: &Client) -> anyhow::Result<Value> {
    let history = client.json("fork list --json")?["fork"]["history"].take();
    ensure!(history.is_object(), "no history is recorded");
    Ok(history)
}

fn until_diverged(mirror: &Client) -> anyhow::Result<()> {
    until("the mirror stops", || Ok(mirror.json("mirror status --json")?["is_diverged"] == true))
}

fn until_doctor_says(client: &Client, text: &str) -> anyhow::Result<()> {
    eventually(|| {
        let said = client.output("doctor")?;
        ensure!(said.contains(text), "doctor does not say {text:?}: {said}");
        Ok(())
    })
}

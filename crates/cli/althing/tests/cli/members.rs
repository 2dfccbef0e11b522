//! Joining and replacing members, and what `doctor` and `can-stop` find out by asking afresh.

use cluster::Cluster;
use cluster::wait::{eventually, until};
use rustix::process::Signal;

use crate::process::{Server, althing, failure_of, free_port, plan, serve, stdout_of};

#[test]
fn a_dead_member_is_replaced_by_one_command_that_can_be_repeated() {
    let mut cluster = plan(3).with_ports(&["redis"]).unwrap().started().unwrap();
    let admin = cluster.admin();
    admin.run("members can-stop n2 --wait 2m").unwrap();
    let replace = format!("members replace n2 --peer-urls {}", free_url());
    admin.is_refused(&replace, "is running: it answers at").unwrap();

    cluster.kill(&[1]).unwrap();
    let before = eventually(|| admin.run("members")).unwrap();
    admin.is_refused(&replace.replace("n2", "m2"), "there is no member m2, but n2").unwrap();
    admin.mentions(&format!("{replace} --dry-run"), "plan: remove n2").unwrap();
    assert_eq!(admin.run("members").unwrap(), before);

    let said = eventually(|| admin.run(&format!("{replace} --no-wait"))).unwrap();
    let added = admin.run("members").unwrap();
    admin.is_refused(&format!("{replace} --wait 0"), "it waits for n2: it has not started").unwrap();
    assert_eq!(admin.run("members").unwrap(), added, "a repeat keeps the new member");

    let data_dir = cluster.dir().join("new").display().to_string();
    let client_url = free_url();
    let (_, told) = said.split_once("  althing ").unwrap();
    let mut arguments: Vec<&str> = told.split(' ').collect();
    arguments.extend(["--data-dir", &data_dir, "--listen-client-urls", &client_url]);
    let _new = serve(althing(&arguments));
    admin.mentions(&replace, "n2 is ready").unwrap();

    // The check has promised that the new member can stand in for another.
    cluster.stop(2, Signal::TERM).unwrap();
    eventually(|| cluster.redis("redis", 0)?.expect("set k v", "OK")).unwrap();
    eventually(|| admin.run("put k v")).unwrap();
}

#[test]
fn a_member_joins_by_a_client_url_only_with_the_right_to_add_one() {
    let server = Server::start();
    server.client(&["put", "k", "v"]);
    server.client(&["user", "add", "root:secret"]);
    server.client(&["auth", "enable"]);
    let dir = tempfile::tempdir().unwrap();
    let client_url = free_url();
    let line = format!(
        "serve --data-dir {} --listen-client-urls {client_url} --listen-peer-urls {} --join http://{}",
        dir.path().display(),
        free_url(),
        server.endpoint
    );
    let with = |more: &'static str| Vec::from_iter(line.split(' ').chain(more.split(' ')));
    let refused = failure_of(&with("--name second"));
    assert!(refused.contains("--user"), "{refused}");
    let refused = failure_of(&with("--name solo --user root:secret"));
    assert!(refused.contains("a member named solo already exists"), "{refused}");

    let read = ["--endpoints", &client_url, "--user", "root:secret", "get", "k"];
    let mut second = serve(althing(&with("--name second --user root:secret")));
    assert_eq!(stdout_of(&read), "v\n");
    second.signal(Signal::TERM).unwrap();
    second.wait().unwrap();
    let _without_login = serve(althing(&with("--name second")));
    assert_eq!(stdout_of(&read), "v\n");
}

#[test]
fn a_name_is_added_once_and_removes_nobody_if_it_is_ambiguous() {
    let server = Server::start();
    let add = |name| ["members", "add", name, "--learner", "--json", "--peer-urls"];
    let (first, second) = (free_url(), free_url());
    assert!(server.client_failure(&[&add("solo")[..], &[&first]].concat()).contains("solo already exists"));
    let added: serde_json::Value =
        serde_json::from_str(&server.client(&[&add("late")[..], &[&first]].concat())).unwrap();
    assert!(server.client_failure(&[&add("late")[..], &[&second]].concat()).contains("late already exists"));

    // The command of 0.7.0 stores a name that is taken.
    let names = serde_json::json!({ added["member"]["id"].as_str().unwrap(): "solo" });
    cluster::http::json(server.endpoint.parse().unwrap(), "POST /althing/v1/added-members", &names).unwrap();
    assert!(server.client_failure(&["members", "remove", "solo"]).contains("several members are named solo"));
}

#[test]
fn a_crash_loop_is_reported_and_a_rolling_restart_is_not() {
    let mut cluster = plan(3).started().unwrap();
    for member in [0, 1, 2, 2, 2] {
        cluster.admin().run(&format!("members can-stop {} --wait 2m", cluster.name(member))).unwrap();
        cluster.stop(member, Signal::TERM).unwrap();
        cluster.restart(&[member]).unwrap();
    }
    assert_eq!(findings(&cluster, &["starts", "endpoints", "peers"]), ["peers ok"]);
    for _ in 0..3 {
        cluster.kill(&[2]).unwrap();
        cluster.restart(&[2]).unwrap();
    }
    assert_eq!(findings(&cluster, &["starts"]), ["starts wrong"]);
}

#[test]
fn an_endpoint_of_another_cluster_is_named_and_stops_every_decision() {
    let (one, other) = (Server::start(), Server::start());
    let both =
        cluster::Client::new(crate::process::PROGRAM.into(), format!("{},{}", one.endpoint, other.endpoint));
    let finding = "the endpoints belong to 2 different clusters";
    assert!(both.output("doctor").unwrap().contains(finding));
    both.is_refused("members can-stop solo", finding).unwrap();
    both.is_refused("members replace solo --peer-urls http://127.0.0.1:9", finding).unwrap();
}

#[test]
fn an_archive_that_is_behind_names_its_last_error() {
    let dir = tempfile::tempdir().unwrap();
    let destination = dir.path().join("backups");
    let flag = format!("--backup-to={}", destination.display());
    let server = Server::start_with(&[&flag, "--backup-continuous", "--archive-interval=1s"]);
    let admin = cluster::Client::new(crate::process::PROGRAM.into(), server.endpoint.clone());
    eventually(|| admin.run(&format!("snapshot verify {}", destination.display()))).unwrap();
    // A file takes the place of the directory. The member may create the directory again in between.
    eventually(|| {
        std::fs::remove_dir_all(&destination)?;
        Ok(std::fs::write(&destination, "")?)
    })
    .unwrap();
    until("doctor names the error", || {
        Ok(admin.output("doctor")?.contains("and an attempt has failed (cannot "))
    })
    .unwrap();
}

/// The topic and the verdict of each finding about one of `topics`.
fn findings(cluster: &Cluster, topics: &[&str]) -> Vec<String> {
    let said = cluster.admin().output("doctor --json").unwrap();
    let all = said.lines().map(|line| serde_json::from_str::<serde_json::Value>(line).unwrap());
    let chosen = all.filter(|it| topics.iter().any(|topic| it["about"] == *topic));
    chosen
        .map(|it| format!("{} {}", it["about"].as_str().unwrap(), it["verdict"].as_str().unwrap()))
        .collect()
}

fn free_url() -> String {
    format!("http://127.0.0.1:{}", free_port())
}

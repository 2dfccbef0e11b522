//! Joining and replacing members, and what `doctor` and `can-stop` find out by asking afresh.

use cluster::Cluster;
use cluster::wait::{eventually, until};
use rustix::process::Signal;

use crate::process::{
    Server, althing, command, failure_of, free_port, plan, serve, spawn, stdout_of, wait_for,
};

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
        "serve --data-dir {} --listen-client-urls {client_url} --listen-peer-urls {} --join {}",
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
fn a_repair_is_advised_only_once_the_cluster_has_had_a_quorum() {
    let mut cluster = plan(3);
    (0..2).try_for_each(|member| cluster.spawn(member)).unwrap();
    let advice = |cluster: &Cluster| {
        wait_for("a member answers doctor", || {
            let said = cluster.admin().output("doctor").unwrap();
            said.contains("member is catching up").then_some(said)
        })
    };
    let said = advice(&cluster);
    assert!(
        said.contains("start every member of --initial-cluster") && !said.contains("repair-quorum"),
        "{said}"
    );

    cluster.spawn(2).unwrap();
    eventually(|| cluster.admin().run("members can-stop n1")).unwrap();
    cluster.kill(&[0, 1, 2]).unwrap();
    cluster.spawn(0).unwrap();
    let said = advice(&cluster);
    assert!(said.contains("repair-quorum") && !said.contains("the cluster is new"), "{said}");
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
fn members_that_advertise_one_url_are_examined_at_the_endpoints() {
    let cluster = plan(3);
    let shared = format!("--advertise-client-urls=http://127.0.0.1:{}", cluster.nodes[0].client_port);
    let cluster = cluster.with_flags(&[shared]).started().unwrap();
    cluster.admin().run("members can-stop n1 --wait 2m").unwrap();
    assert_eq!(findings(&cluster, &["endpoints", "member"]), ["endpoints wrong"; 2]);
    let said = cluster.admin().output("doctor --warn-only starts,endpoints").unwrap();
    let rows = said.lines().filter(|row| row.starts_with("warning") && row.contains("by another member"));
    assert_eq!(rows.count(), 2, "{said}");
}

#[test]
fn snapshots_of_different_times_serve_once_old_disks_are_trusted() {
    let mut cluster = plan(3).started().unwrap();
    let copy_of = |cluster: &Cluster, member: usize| cluster.dir().join(format!("copy{member}"));
    for member in [1, 2] {
        cluster.admin().run(&format!("members can-stop {} --wait 2m", cluster.name(member))).unwrap();
        cluster.stop(member, Signal::TERM).unwrap();
        let paths = [&cluster.nodes[member].data_dir, &copy_of(&cluster, member)];
        assert!(command("cp").arg("-a").args(paths).status().unwrap().success());
        cluster.restart(&[member]).unwrap();
    }
    eventually(|| cluster.admin().run("put k newest")).unwrap();
    cluster.admin().run("members can-stop n2 --wait 2m").unwrap();
    cluster.kill(&[1, 2]).unwrap();
    for member in [1, 2] {
        let data_dir = cluster.nodes[member].data_dir.clone();
        std::fs::remove_dir_all(&data_dir).unwrap();
        std::fs::rename(copy_of(&cluster, member), &data_dir).unwrap();
        cluster.spawn(member).unwrap();
        until("the disk is found old", || Ok(data_dir.join("member/old-disk").exists())).unwrap();
    }

    cluster.kill(&[1, 2]).unwrap();
    let mut cluster = cluster.with_flags(&["--unsafe-trust-old-disk"]);
    for member in [1, 2] {
        cluster.restart(&[member]).unwrap();
    }
    eventually(|| cluster.admin().prints("get k", "newest")).unwrap();
}

#[test]
fn members_swap_addresses_and_keep_their_initial_cluster() {
    let mut cluster = plan(3).started().unwrap();
    cluster.admin().run("members can-stop n1 --wait 2m").unwrap();
    cluster.kill(&[1, 2]).unwrap();
    let _swapped = [(1, 2), (2, 1)].map(|(member, other)| {
        let mut flags = cluster.flags(member);
        for (index, pair) in cluster.flags(other).windows(2).enumerate() {
            if pair[0].ends_with("-urls") {
                flags[index + 1].clone_from(&pair[1]);
            }
        }
        flags.push(format!("--moved-to={}", cluster.peer_url(other)));
        serve(althing(&Vec::from_iter(flags.iter().map(String::as_str))))
    });
    cluster.admin().run("members can-stop n1 --wait 2m").unwrap();
}

#[test]
fn a_copy_of_a_stopped_member_starts_elsewhere_only_after_members_update() {
    let mut cluster = plan(3).started().unwrap();
    cluster.admin().run("members can-stop n3 --wait 2m").unwrap();
    cluster.stop(2, Signal::TERM).unwrap();
    let (original, copy) = (cluster.nodes[2].data_dir.display().to_string(), cluster.dir().join("copy"));
    assert!(command("cp").arg("-a").arg(&original).arg(&copy).status().unwrap().success());
    let (old_url, new_url) = (cluster.peer_url(2), free_url());
    let moved =
        |flag: String| flag.replace(&original, &copy.display().to_string()).replace(&old_url, &new_url);
    let flags = Vec::from_iter(cluster.flags(2).into_iter().map(moved));
    let flags = Vec::from_iter(flags.iter().map(String::as_str));

    let update = format!("members update n3 --peer-urls {new_url}");
    let left_over = format!("--moved-to={old_url}");
    let refusal = failure_of(&[&flags[..], &[&left_over]].concat());
    assert!(refusal.contains(&update) && refusal.contains(&format!("--moved-to={new_url}")), "{refusal}");

    eventually(|| cluster.admin().run(&update)).unwrap();
    let _moved = serve(althing(&flags));
    eventually(|| cluster.althing(2).run("put k v")).unwrap();
}

#[test]
fn a_sole_member_moves_unasked() {
    let mut cluster = plan(1).started().unwrap();
    cluster.admin().run("put k v").unwrap();
    cluster.stop(0, Signal::TERM).unwrap();
    cluster.nodes[0].peer_port = free_port();
    cluster.restart(&[0]).unwrap();
    cluster.admin().prints("get k", "v").unwrap();
}

#[test]
fn a_replacement_with_the_flags_of_an_initial_member_is_told_which_to_change() {
    let mut cluster = plan(3).started().unwrap();
    cluster.admin().run("members can-stop n3 --wait 2m").unwrap();
    cluster.kill(&[2]).unwrap();
    std::fs::remove_dir_all(&cluster.nodes[2].data_dir).unwrap();
    let flags = cluster.flags(2);
    let url = flags.iter().skip_while(|flag| *flag != "--listen-peer-urls").nth(1).unwrap();
    eventually(|| cluster.admin().run(&format!("members replace n3 --peer-urls {url} --no-wait"))).unwrap();
    let flags = Vec::from_iter(flags.iter().map(String::as_str));
    until("the advice", || Ok(failure_of(&flags).contains("--initial-cluster-state existing"))).unwrap();
}

#[test]
fn a_file_that_hangs_at_the_start_is_named() {
    let dir = tempfile::tempdir().unwrap();
    // Nobody writes to it, so it does not even open.
    let hung = dir.path().join("hung").display().to_string();
    assert!(command("mkfifo").arg(&hung).status().unwrap().success());
    let member = format!("serve --data-dir {hung}.data --listen-peer-urls {}", free_url());
    let secure = free_url().replace("http", "https");
    let lines = [
        format!("{member} --listen-client-urls {secure} --cert-file {hung} --key-file {hung}"),
        format!("{member} --encryption-key-file {hung}"),
        format!("serve --config-file {hung}"),
        format!("agent --config-dir {hung}"),
    ];
    for mut process in lines.map(|line| spawn(&Vec::from_iter(line.split(' ')))) {
        process.wait_for_line(&format!("waiting for {hung}, which does not answer")).unwrap();
    }
}

#[test]
fn an_agent_that_cannot_save_its_registrations_does_not_start() {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join("app1.agent"), "a file has the default directory's name").unwrap();
    let ports = ["http", "dns", "gossip"].map(|name| format!("{name}=127.0.0.1:{}", free_port())).join(",");
    let seed = format!("127.0.0.1:{}", free_port());
    let mut agent = althing(&["agent", "--name=app1", "--join", &seed, "--listen", &ports]);
    let output = agent.current_dir(dir.path()).output().unwrap();
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && said.contains("cannot use the data directory app1.agent"), "{said}");
}

#[test]
fn a_member_is_not_ready_while_the_keyspace_of_its_port_waits_for_another_member() {
    let mut cluster = plan(3).started().unwrap();
    cluster.kill(&[0, 2]).unwrap();
    let mut cluster = cluster.with_ports(&["redis"]).unwrap();
    cluster.restart(&[0]).unwrap();
    let client_port = cluster.nodes[0].address("default");
    let is_ready = || cluster::http::get(client_port, "/readyz").map(|page| page.ends_with("\r\n\r\nok\n"));
    until("the log names the wait", || {
        Ok(cluster.nodes[0].log_since_start().contains("--listen is waiting"))
    })
    .unwrap();

    // Well beyond the time after which a member goes on without a keyspace that the cluster refuses.
    let limit = std::time::Duration::from_secs(10);
    let became_ready = cluster::wait::within(limit, "not ready", || Ok(is_ready().ok().filter(|it| *it)));
    assert!(became_ready.is_err());

    cluster.restart(&[2]).unwrap();
    until("it is ready", || Ok(is_ready().unwrap_or(false))).unwrap();
    eventually(|| cluster.redis("redis", 0)?.expect("set cart milk", "OK")).unwrap();
}

#[test]
fn a_service_without_a_healthy_instance_names_its_dead_agent() {
    let cluster = plan(1).started().unwrap();
    let port = cluster.nodes[0].client_port;
    cluster.admin().run("keyspace create system").unwrap();
    let node = r#"{"Node": "app1", "Address": "127.0.0.1", "Service": {"Service": "billing"},
        "Check": {"CheckID": "serfHealth", "Name": "agent", "Status": "critical"}}"#;
    eventually(|| cluster::http::call(port, "PUT /v1/catalog/register", node)).unwrap();
    until("doctor names the agent", || {
        cluster::http::call(port, "GET /v1/health/service/billing?passing", "")?;
        Ok(cluster.admin().output("doctor")?.contains("the agent of app1 does not answer"))
    })
    .unwrap();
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

//! `althing import` from a running cluster: the fence, users, and passwords. A member stands in for etcd.

use cluster::process::Logged;
use rustix::process::Signal;

use crate::process::{Server, althing, command, run, spawn, text};

const ROOT: &str = "--user=root:ours";

#[test]
fn a_cut_over_fences_the_source_and_a_trial_does_not() {
    let (source, target) = (Server::start(), Server::start());
    source.client(&["put", "a", "1"]);
    for keyspace in ["once", "killed"] {
        target.client(&["keyspace", "create", keyspace]);
    }
    target.client(&["import", &source.endpoint, "--keyspace=once"]);
    let mut trial = follow(&target, &[&source.endpoint, "--keyspace=killed"]);
    trial.signal(Signal::TERM).unwrap();
    trial.wait().unwrap();
    source.client(&["put", "b", "2"]);

    let mut import = follow(&target, &[&source.endpoint, "--fence-source"]);
    import.signal(Signal::INT).unwrap();
    assert!(import.wait().unwrap().success(), "{}", import.said());
    assert!(source.client_failure(&["put", "late", "3"]).contains("space exceeded"));
    assert!(target.client(&["get", "b"]).contains('2'));
    source.client(&["alarm", "disarm"]);
    source.client(&["put", "back", "4"]);
}

#[test]
fn a_cut_over_fails_if_the_source_was_restored_and_has_reached_its_old_revision() {
    let (mut source, target) = (Server::start(), Server::start());
    let data =
        source.arguments().into_iter().find_map(|it| it.strip_prefix("--data-dir=")).unwrap().to_owned();
    let older = format!("{data}.older");
    source.client(&["put", "x", "old"]);
    source.stop(Signal::TERM);
    assert!(command("cp").args(["-a", &data, &older]).status().unwrap().success());
    source.restart();
    source.client(&["put", "x", "lost"]);
    let mut import = follow(&target, &[&source.endpoint]);

    // Suspended, it cannot see the lower revision.
    import.signal(Signal::STOP).unwrap();
    source.stop(Signal::KILL);
    std::fs::remove_dir_all(&data).unwrap();
    std::fs::rename(&older, &data).unwrap();
    source.restart();
    source.client(&["put", "x", "new"]);
    import.signal(Signal::CONT).unwrap();
    import.signal(Signal::INT).unwrap();
    assert!(!import.wait().unwrap().success(), "{}", import.said());
    assert!(import.said().contains("the key x differs"), "{}", import.said());
    source.client(&["put", "unfenced", "1"]);
}

#[test]
fn a_cut_over_succeeds_after_a_restart_and_a_compaction_of_the_source() {
    let (mut source, target) = (Server::start(), Server::start());
    source.client(&["put", "gone", "1"]);
    let mut import = follow(&target, &[&source.endpoint]);

    import.signal(Signal::STOP).unwrap();
    source.kill_and_restart();
    for line in ["del gone", "put x old", "put x new", "compaction 5"] {
        source.client(&Vec::from_iter(line.split(' ')));
    }
    import.signal(Signal::CONT).unwrap();
    import.signal(Signal::INT).unwrap();
    assert!(import.wait().unwrap().success(), "{}", import.said());
    assert!(target.client(&["get", "x"]).contains("new"));
}

#[test]
fn users_come_into_a_named_keyspace_of_a_secured_cluster_and_nothing_is_merged() {
    let (source, target) = (Server::start(), Server::start());
    for (server, user, root) in [(&source, "ann", "root:theirs"), (&target, "bob", "root:ours")] {
        let lines = format!(
            "put {user} 1,role add app,role grant-permission app read {user},user add {user}:pw,user grant-role {user} app,\
             user add {root},user grant-role root root,auth enable"
        );
        for line in lines.split(',') {
            server.client(&Vec::from_iter(line.split(' ')));
        }
    }
    let import = |more: &[&str]| {
        let words = [&["import", ROOT, &source.endpoint, "--source-user=root:theirs"], more].concat();
        let output = run(&target.with_endpoint(&words));
        (output.status.success(), text(&output.stderr))
    };
    let may_read = |user: &str, keyspace: &str, key: &str| {
        run(&target.with_endpoint(&["get", key, "--user", user, "--keyspace", keyspace])).status.success()
    };
    assert!(matches!(import(&[]), (false, said) if said.contains("--keyspace NAME")));

    target.client(&[ROOT, "keyspace", "create", "old"]);
    let (is_done, said) = import(&["--keyspace=old"]);
    assert!(is_done && said.contains("role app is app@old here"), "{said}");
    assert!(may_read("ann:pw", "old", "ann") && may_read("root@old:theirs", "old", "ann"));
    for (user, keyspace, key) in [
        ("ann:pw", "default", "ann"),
        ("ann:pw", "default", "bob"),
        ("bob:pw", "old", "ann"),
        ("root@old:theirs", "default", "bob"),
        ("root:theirs", "old", "ann"),
    ] {
        assert!(!may_read(user, keyspace, key), "{user} reads {key} in {keyspace}");
    }

    target.client(&[ROOT, "keyspace", "create", "again"]);
    let (is_done, said) = import(&["--keyspace=again"]);
    assert!(!is_done && said.contains("the source's: ann;"), "{said}");
    let (is_done, said) = import(&["--keyspace=again", "--skip-plan"]);
    assert!(is_done && said.contains("left out the source's users ann,"), "{said}");
    assert!(!may_read("ann:pw", "again", "ann"));
}

#[test]
#[cfg(target_os = "linux")]
fn a_running_import_shows_no_password() {
    let (source, target) = (Server::start(), Server::start());
    for line in ["user add root:swordfish", "user grant-role root root", "auth enable"] {
        source.client(&Vec::from_iter(line.split(' ')));
    }
    let import = follow(&target, &[&source.endpoint, "--source-user", "root:swordfish"]);
    let shown = text(&std::fs::read(format!("/proc/{}/cmdline", import.id())).unwrap());
    assert!(shown.contains("--source-user") && !shown.contains("swordfish"), "{shown}");
}

#[test]
fn no_mistake_in_a_source_prints_its_password() {
    let target = Server::start();
    let url = "redis://:swordfish@127.0.0.1:1";
    for words in [
        &["import", "reddis://:swordfish@127.0.0.1:1"][..],
        &["import", "http://root:swordfish@127.0.0.1:1"],
        &["import", url, url],
        &["import", url, "--log-dir=."],
        &["assess", url, url],
        &["fallback", "status", url],
        &["snapshot", "restore", "zookeeper://ann:swordfish@127.0.0.1:1"],
    ] {
        let output = althing(&target.with_endpoint(words)).output().unwrap();
        let said = text(&[output.stdout, output.stderr].concat());
        assert!(!output.status.success() && !said.contains("swordfish"), "{words:?}: {said}");
    }
}

fn follow(target: &Server, words: &[&str]) -> Logged {
    let mut import = spawn(&target.with_endpoint(&[&["import", "--follow"], words].concat()));
    import.wait_for_line("lag 0 revisions").unwrap();
    import
}

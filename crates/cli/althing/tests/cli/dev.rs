//! `althing dev`: a cluster that mends itself, keeps its data, and leaves no process behind.

use std::io::{self, ErrorKind};
use std::net::TcpListener;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::sync::Mutex;

use cluster::process::Logged;
use rustix::process::{Pid, Signal, kill_process, test_kill_process};
use tokio::net::TcpSocket;

use crate::process::{PROGRAM, failure_of, free_port, spawn, stdout_of, text, wait_for};

/// The ports of clusters from neighbouring base ports overlap. A poisoned lock excludes the others as well.
static ONE_CLUSTER: Mutex<()> = Mutex::new(());

/// The second and third nodes' ports are 20,000 and 30,000 higher. From here they stay below the ephemeral range, where an outgoing
/// connection could take them, and apart from the ports of other tests and of the developer's own `dev`.
const BASE_PORTS: Range<u16> = 1_400..2_100;

/// A base port from which three nodes' ports are free.
fn base_port() -> u16 {
    wait_for("three pairs of free ports", || {
        let port = BASE_PORTS.start + free_port() % (BASE_PORTS.end - BASE_PORTS.start);
        let free = |offset: u16| {
            [0, 1].iter().all(|more| TcpListener::bind(("127.0.0.1", port + offset + more)).is_ok())
        };
        [0, 20_000, 30_000].into_iter().all(free).then_some(port)
    })
}

fn start(dir: &Path, port: u16, flags: &[&str]) -> Logged {
    let port = port.to_string();
    let mut dev =
        spawn(&[&["dev", "--base-port", &port, "--data-dir", dir.to_str().unwrap()], flags].concat());
    dev.wait_for_line("Ctrl-C stops the cluster").unwrap();
    dev
}

/// The nodes' process ids, from the table.
fn pids(dev: &Logged) -> Vec<Pid> {
    let said = dev.said();
    let rows = said.lines().filter(|line| line.starts_with('n') && line.contains("ready"));
    rows.map(|row| Pid::from_raw(row.split_whitespace().nth(3).unwrap().parse().unwrap()).unwrap()).collect()
}

fn wait_until_gone(pids: &[Pid]) {
    for pid in pids {
        wait_for("the end of a node", || test_kill_process(*pid).is_err().then_some(()));
    }
}

#[test]
fn a_node_that_is_killed_comes_back_and_nothing_is_lost() {
    let _turn = ONE_CLUSTER.lock();
    let dir = tempfile::tempdir().unwrap();
    let port = base_port();
    let mut dev = start(dir.path(), port, &[]);
    let endpoints = format!("127.0.0.1:{port},127.0.0.1:{},127.0.0.1:{}", port + 20_000, port + 30_000);
    stdout_of(&["--endpoints", &endpoints, "put", "greeting", "hello"]);

    let nodes = pids(&dev);
    assert_eq!(nodes.len(), 3, "{}", dev.said());
    kill_process(nodes[1], Signal::KILL).unwrap();
    dev.wait_for_line("n2 killed by signal 9; restarting it in 2 s").unwrap();
    dev.wait_for_line("n2 restarted").unwrap();
    let second = format!("127.0.0.1:{}", port + 20_000);
    wait_for("n2 to serve", || {
        let output = crate::process::run(&["--endpoints", &second, "get", "greeting"]);
        output.status.success().then_some(())
    });

    stdout_of(&["--endpoints", &endpoints, "user", "add", "root:secret"]);
    stdout_of(&["--endpoints", &endpoints, "auth", "enable"]);
    dev.wait_for_line("authentication was turned on · n1 up n2 up n3 up").unwrap();

    dev.signal(Signal::INT).unwrap();
    assert!(dev.wait().unwrap().success(), "{}", dev.said());
    wait_until_gone(&nodes);

    // Its data is there at the next start, and only for the same cluster.
    let other = failure_of(&[
        "dev",
        "--nodes",
        "1",
        "--base-port",
        &port.to_string(),
        "--data-dir",
        dir.path().to_str().unwrap(),
    ]);
    assert!(other.contains("holds a cluster of 3 nodes"), "{other}");
    let dev = start(dir.path(), port, &[]);
    assert_eq!(stdout_of(&["--endpoints", &endpoints, "--user=root:secret", "get", "greeting"]), "hello\n");

    // Whatever happens to us, no node outlives us.
    let nodes = pids(&dev);
    dev.signal(Signal::KILL).unwrap();
    wait_until_gone(&nodes);
}

#[test]
fn a_port_in_use_is_named() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = listener.local_addr().unwrap().port().to_string();
    let refused = failure_of(&["dev", "--nodes", "1", "--base-port", &port, "--ephemeral"]);
    assert!(refused.contains(&format!("port {port}")) && refused.contains("--base-port"), "{refused}");
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "only Linux reserves ports and lists their listeners")]
fn outgoing_connections_on_its_ports_stop_neither_a_new_cluster_nor_a_stored_one() {
    let _turn = ONE_CLUSTER.lock();
    let dir = tempfile::tempdir().unwrap();
    // The fourth node's ports are in the ephemeral range, so any other connection may be there first.
    let (port, held) = wait_for("a fourth pair of free ports", || {
        let port = base_port();
        Some((port, [hold(port + 40_000).ok()?, hold(port + 40_001).ok()?]))
    });
    let address = |dev: &mut Logged, node: &str, column: usize| {
        let row = dev.wait_for_line(&format!("{node}.log")).unwrap();
        row.split_whitespace().nth(column).unwrap().to_owned()
    };

    let mut dev = start(dir.path(), port, &["--nodes=4"]);
    dev.wait_for_line(&format!("holds port {}: n4 uses", port + 40_001)).unwrap();
    assert_eq!(address(&mut dev, "n2", 2), format!("127.0.0.1:{}", port + 20_001));
    stdout_of(&["--endpoints", &address(&mut dev, "n4", 1), "put", "greeting", "hello"]);
    let moved = address(&mut dev, "n4", 2);
    dev.signal(Signal::INT).unwrap();
    assert!(dev.wait().unwrap().success(), "{}", dev.said());
    drop(held);

    let _held = hold(port + 20_001).unwrap();
    let mut dev = start(dir.path(), port, &["--nodes=4"]);
    dev.wait_for_line(&format!("holds port {}: n2 uses", port + 20_001)).unwrap();
    assert_eq!(address(&mut dev, "n4", 2), moved);
    assert_eq!(stdout_of(&["--endpoints", &address(&mut dev, "n2", 1), "get", "greeting"]), "hello\n");
    let first = address(&mut dev, "n1", 1);
    let moved = address(&mut dev, "n2", 2);
    wait_for("the new peer port in the list of members", || {
        stdout_of(&["--endpoints", &first, "members"]).contains(&moved).then_some(())
    });

    kill_process(pids(&dev)[0], Signal::STOP).unwrap();
    let mut finder = spawn(&["dev", "--find-leader=default", "--data-dir", dir.path().to_str().unwrap()]);
    let said = finder.wait_for_line(&format!("waiting: the node at {first} does not serve"));
    kill_process(pids(&dev)[0], Signal::CONT).unwrap();
    said.unwrap();
    finder.wait_for_line("follower=").unwrap();
}

#[test]
fn a_script_kills_the_leader_that_it_found_and_reaches_no_other_server() {
    let _turn = ONE_CLUSTER.lock();
    let clone = tempfile::tempdir().unwrap();
    std::fs::create_dir_all(clone.path().join("target/debug")).unwrap();
    std::os::unix::fs::symlink(PROGRAM, clone.path().join("target/debug/althing")).unwrap();
    let kill_leader = r#"althing=target/debug/althing
        found=$($althing dev --find-leader default) && eval "$found" &&
        $althing put order:17 shipped --endpoints "127.0.0.1:$leader" && kill -9 "$pid" &&
        for try in 1 2 3 4 5; do sleep 1; $althing get order:17 --endpoints "127.0.0.1:$follower" && break; done"#;
    let run = |block: &str| {
        let mut shell = Command::new("/bin/sh");
        shell.env_clear().env("PATH", "/usr/bin:/bin").current_dir(clone.path());
        shell.args(["-c", block]).output().unwrap()
    };
    let assert_refused = |block: &str, why: &str| {
        let output = run(block);
        assert!(!output.status.success() && output.stdout.is_empty(), "{output:?}");
        assert!(text(&output.stderr).contains(why), "{output:?}");
    };
    assert_refused(kill_leader, "no `althing dev` is running");

    let other_redis = TcpListener::bind(("127.0.0.1", free_port())).unwrap();
    let listen = format!("--listen=redis={}", other_redis.local_addr().unwrap().port());
    let mut dev = start(&clone.path().join("althing-dev"), base_port(), &[&listen]);
    assert!(dev.said().contains("development build"), "{}", dev.said());
    assert_refused("target/debug/althing dev --find-leader redis", "no port for redis");
    other_redis.set_nonblocking(true).unwrap();
    assert_eq!(other_redis.accept().unwrap_err().kind(), ErrorKind::WouldBlock);

    let output = run(kill_leader);
    assert_eq!(text(&output.stdout), "ok, revision 2\nshipped\n", "{output:?}");
    dev.wait_for_line("killed by signal 9").unwrap();

    // The process ids that a killed `dev` leaves behind are not used.
    dev.signal(Signal::KILL).unwrap();
    dev.wait().unwrap();
    wait_until_gone(&pids(&dev));
    assert_refused(kill_leader, "no `althing dev` is running");
}

/// Occupies a port as an outgoing connection does: without listening, and without `SO_REUSEADDR`.
fn hold(port: u16) -> io::Result<TcpSocket> {
    let socket = TcpSocket::new_v4()?;
    // An earlier cluster's connections may linger on the port.
    socket.set_reuseaddr(true)?;
    socket.bind(([127, 0, 0, 1], port).into())?;
    // Linux remembers that all sockets on a port allow reuse, until one of them listens.
    drop(TcpListener::bind(("127.0.0.1", port))?);
    socket.set_reuseaddr(false)?;
    Ok(socket)
}

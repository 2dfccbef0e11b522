//! `althing serve` in the place of etcd: its name, its sockets, and restarts whose settings have changed.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::net::UnixStream;
use std::os::unix::process::CommandExt;
use std::process::Command;

use cluster::wait::PATIENCE;
use rustix::process::Signal;
use tempfile::TempDir;

use crate::process::{READY, althing, failure_of, free_port, serve, stdout_of, text, wait_for};

/// A working directory and ports for one member.
struct Machine {
    dir: TempDir,
    client: String,
    peer: String,
}

impl Machine {
    fn new() -> Machine {
        let address = || format!("127.0.0.1:{}", free_port());
        Machine { dir: tempfile::tempdir().unwrap(), client: address(), peer: address() }
    }

    /// The program under the name `etcd`.
    fn etcd(&self, arguments: &[&str]) -> Command {
        let mut command = althing(&["--heartbeat-interval=20", "--election-timeout=200"]);
        command.arg0("/usr/bin/etcd").args(arguments).current_dir(&self.dir);
        command.env("ETCD_LISTEN_CLIENT_URLS", format!("http://{}", self.client));
        command.env("ETCD_LISTEN_PEER_URLS", format!("http://{}", self.peer));
        command
    }

    fn client(&self, arguments: &[&str]) -> String {
        stdout_of(&[&["--endpoints", &self.client], arguments].concat())
    }
}

#[test]
fn under_the_name_etcd_it_prints_the_version_that_scripts_look_for() {
    let output = Machine::new().etcd(&["--version"]).output().unwrap();
    assert!(output.status.success() && text(&output.stdout).starts_with("etcd Version: 3.5."), "{output:?}");
}

#[test]
fn a_clients_tls_flag_is_refused() {
    let machine = Machine::new();
    let output = machine.etcd(&["--cacert", "ca.pem"]).output().unwrap();
    assert_eq!(output.status.code(), Some(2));
    assert!(text(&output.stderr).contains("--trusted-ca-file"), "{}", text(&output.stderr));
}

#[test]
fn a_restart_finds_its_data_after_a_rename_and_without_the_initial_flags() {
    let machine = Machine::new();
    let cluster = format!("--initial-cluster=old=http://{}", machine.peer);
    let first =
        serve(machine.etcd(&["--name=old", &cluster, "--initial-cluster-token=t", "--data-dir=data"]));
    machine.client(&["put", "kept", "yes"]);
    drop(first);

    std::fs::write(machine.dir.path().join("etcd.yaml"), "name: 007\ndata-dir: elsewhere\n").unwrap();
    let mut command = machine.etcd(&[&cluster, "--config-file=etcd.yaml"]);
    command.env("ETCD_DATA_DIR", "data").env("ETCD_INITIAL_CLUSTER_TOKEN", "");
    let mut second = serve(command);
    second.wait_for_line("using data, which holds this member's data, instead of elsewhere").unwrap();
    assert_eq!(machine.client(&["get", "kept"]), "yes\n");
    wait_for("the new name", || machine.client(&["--json", "members"]).contains("\"007\"").then_some(()));
    drop(second);

    let other = machine.etcd(&["--initial-cluster-token=other", "--data-dir=data"]).output().unwrap();
    assert!(!other.status.success() && text(&other.stderr).contains("cluster"), "{other:?}");
}

#[test]
fn a_unix_socket_survives_a_kill_and_is_removed_by_a_stop() {
    let machine = Machine::new();
    let arguments = ["--listen-client-urls=unix://member.sock:0", "--log-outputs=stdout,member.log"];
    drop(serve(machine.etcd(&arguments)));
    let mut member = serve(machine.etcd(&arguments));
    let path = machine.dir.path().join("member.sock:0");
    let mut stream = UnixStream::connect(&path).unwrap();
    stream.write_all(b"GET /version HTTP/1.0\r\n\r\n").unwrap();
    assert!(std::io::read_to_string(stream).unwrap().contains("etcdserver"));
    member.signal(Signal::TERM).unwrap();
    assert!(member.wait().unwrap().success() && !path.exists());
    let log = std::fs::read_to_string(machine.dir.path().join("member.log")).unwrap();
    assert!(log.contains(READY) && log.matches("\"started\"").count() == 2, "{log}");
}

#[test]
fn the_number_of_learners_can_be_raised() {
    let machine = Machine::new();
    let _member = serve(machine.etcd(&["--experimental-max-learners=2"]));
    let add =
        |name, url| ["--endpoints", &machine.client, "members", "add", name, "--learner", "--peer-urls", url];
    let urls = [(); 3].map(|()| format!("http://127.0.0.1:{}", free_port()));
    stdout_of(&add("a", &urls[0]));
    stdout_of(&add("b", &urls[1]));
    assert!(failure_of(&add("c", &urls[2])).contains("too many learner"));
}

#[test]
fn a_silent_connection_to_the_peer_port_is_closed() {
    let machine = Machine::new();
    let _member = serve(machine.etcd(&[]));
    let mut stream = TcpStream::connect(&machine.peer).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    assert_eq!(stream.read(&mut [0]).unwrap(), 0);
}

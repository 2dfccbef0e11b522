//! The README's examples, and `dev` beside a reader's own servers, which it must leave alone.

use std::io::ErrorKind;
use std::net::TcpListener;
use std::path::Path;

use anyhow::{Context, bail, ensure};

use super::examples::Example;
use super::shell::{self, Shell};

const ETCD_PORT: u16 = 2379;
const REDIS_PORT: u16 = 6379;

/// `binary` takes the place of the one that `cargo run` would build.
pub(super) fn run(shell: &Shell, binary: &Path, examples: &[Example]) -> anyhow::Result<()> {
    let [first, _write, _failover] = examples else { bail!("the README should have three examples") };
    let arguments =
        first.commands.strip_prefix("cargo run -- ").context("the first command is not `cargo run`")?;
    let dev = Example {
        commands: format!("target/debug/althing {arguments}"),
        shown: "Ctrl-C stops the cluster.".to_owned(),
    };
    let home = shell.new_home()?;
    std::fs::create_dir_all(home.join("target/debug"))?;
    std::os::unix::fs::symlink(binary, home.join("target/debug/althing"))?;

    let own_redis = TcpListener::bind(("127.0.0.1", REDIS_PORT))?;
    let cluster = shell.start_in(&home, &dev)?;
    shell.run_in(&home, &examples[1..]).and(shell::interrupt(cluster))?;

    let own_etcd = TcpListener::bind(("127.0.0.1", ETCD_PORT))?;
    ensure!(shell.start_in(&home, &dev).is_err(), "`althing dev` starts although its port is taken");
    for server in [own_redis, own_etcd] {
        server.set_nonblocking(true)?;
        let is_untouched = server.accept().is_err_and(|error| error.kind() == ErrorKind::WouldBlock);
        ensure!(is_untouched, "something connected to the reader's server at {}", server.local_addr()?);
    }
    Ok(())
}

//! A memcached client leaves a frozen member, which has answered a part of its pipeline. Then that member is cut off, and stopped.

use std::io::{self, BufReader, Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::thread::sleep;
use std::time::Duration;

use anyhow::ensure;
use cluster::wait::eventually;
use operator::Machines;
use rustix::process::Signal;
use workloads::{memcached, net};

use super::{ARRIVAL, large_value, leases, pause, while_cut_off};
use crate::scenario::await_replicas;
use crate::site::Site;

/// As many as one batch takes.
const NO_OPS: usize = 1024;
const INCREMENT: &[u8] = b"incr unanswered 1 noreply\r\n";

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let port = site.cluster.addresses("memcached")[0];
    let store = |command, value: &str| {
        eventually(|| memcached::store(&mut BufReader::new(net::connect(port)?), command, value))
    };
    store("set large 0", &large_value(900 << 10))?;
    store("set order 0", "paid")?;

    // The member waits for the client to read the value.
    let mut stream = net::connect(port)?;
    let pipeline = format!(
        "get large\r\n{}set order 0 0 4\r\nlate\r\nset note 0 0 3 noreply\r\nran\r\n",
        "mn\n".repeat(NO_OPS)
    );
    stream.write_all(pipeline.as_bytes())?;
    pause(site, 0, || Ok(stream.shutdown(Shutdown::Write)?))?;
    io::copy(&mut stream, &mut io::sink()).ok(); // or it is reset

    eventually(|| {
        ensure!(memcached::get(port, "note")? == "ran", "{port} dropped a write that asked for no reply");
        Ok(())
    })?;
    let order = eventually(|| memcached::get(port, "order"))?;
    ensure!(order == "paid", "{port} ran a write whose client had left during its pause");
    leases::read_after_pause(site, "memcached", &|port, key, value| {
        memcached::store(&mut BufReader::new(net::connect(port)?), &format!("set {key} 0"), value)
    })?;
    store("set unanswered 0", "0")?;
    connect_while_cut_off(site)?;
    write_while_stopping(site)?;
    Ok("after its client had left, only the write of a pipeline that asked for no reply ran".to_owned())
}

/// Clients move to another server after a broken connection, and not after an error message. Writes without a reply wait.
fn connect_while_cut_off(site: &Site) -> anyhow::Result<()> {
    let port = site.cluster.addresses("memcached")[0];
    let mut writer = open(port)?;
    while_cut_off(site, 0, || {
        let mut stream = net::connect(port)?;
        stream.write_all(b"get order\r\n")?;
        let reply = io::read_to_string(stream).map_err(|error| error.kind());
        ensure!(
            matches!(reply.as_deref(), Ok("") | Err(io::ErrorKind::ConnectionReset)),
            "a member that is cut off answers {reply:?}"
        );
        net::connect(port)?.write_all(INCREMENT)?;
        (0..3).try_for_each(|_| {
            sleep(5 * ARRIVAL);
            Ok(writer.write_all(INCREMENT)?)
        })
    })?;
    expect_count(port, 4, "a loss of the quorum")
}

/// A client that reads nothing does not notice the end of the stream. What it sends then must run, or fail.
fn write_while_stopping(site: &mut Site) -> anyhow::Result<()> {
    let port = site.cluster.addresses("memcached")[0];
    let mut writer = open(port)?;
    site.signal(0, Signal::TERM)?;
    writer.set_read_timeout(Some(Duration::from_secs(15)))?;
    io::copy(&mut writer, &mut io::sink())?;
    let mut count = 4;
    while writer.write_all(INCREMENT).is_ok() {
        count += 1;
        // The second comes after the socket has closed.
        sleep(10 * ARRIVAL);
    }
    sleep(Duration::from_secs(5));
    site.end(0, Signal::KILL)?;
    site.revive(0)?;
    await_replicas(&site.admin())?;
    expect_count(port, count, "a planned stop")
}

/// A connection that the member has begun to serve.
fn open(port: SocketAddr) -> anyhow::Result<TcpStream> {
    eventually(|| {
        let mut stream = net::connect(port)?;
        stream.write_all(b"mn\r\n")?;
        stream.read_exact(&mut [0; 4])?;
        Ok(stream)
    })
}

fn expect_count(port: SocketAddr, sent: u64, event: &str) -> anyhow::Result<()> {
    eventually(|| {
        let count = memcached::get(port, "unanswered")?;
        ensure!(
            count == sent.to_string(),
            "after {event}, {count} of {sent} writes without a reply have run"
        );
        Ok(())
    })
}

//! A memcached client leaves a frozen member, which has answered a part of its pipeline.

use std::io::{self, BufReader, Write};
use std::net::Shutdown;

use anyhow::ensure;
use cluster::wait::eventually;
use workloads::{memcached, net};

use super::{large_value, pause};
use crate::site::Site;

/// As many as one batch takes.
const NO_OPS: usize = 1024;

pub fn check(site: &mut Site) -> anyhow::Result<String> {
    let port = site.cluster.addresses("memcached")[0];
    let store = |command, value: &str| {
        eventually(|| memcached::store(&mut BufReader::new(net::connect(port)?), command, value))
    };
    store("set large 0", &large_value(900 << 10))?;
    store("set order 0", "paid")?;

    // The member waits for the client to read the value.
    let mut stream = net::connect(port)?;
    let pipeline = format!("get large\r\n{}set order 0 0 4\r\nlate\r\n", "mn\n".repeat(NO_OPS));
    stream.write_all(pipeline.as_bytes())?;
    pause(site, 0, || Ok(stream.shutdown(Shutdown::Write)?))?;
    io::copy(&mut stream, &mut io::sink()).ok(); // or it is reset

    let order = eventually(|| memcached::get(port, "order"))?;
    ensure!(order == "paid", "{port} ran a write whose client had left during its pause");
    Ok("the rest of a pipeline did not run after its client had left".to_owned())
}

//! What the machine can do, so that figures of different machines can be compared.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::FileExt;
use std::time::Instant;
use std::{fmt, fs};

use anyhow::Context;
use serde::{Deserialize, Serialize};

const WRITES: u64 = 300;
const ROUND_TRIPS: u64 = 5_000;
const BLOCK_BYTES: usize = 4096;

/// What it can do.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Machine {
    processor: String,
    pub cores: usize,
    durable_write_us: u128,
    round_trip_us: u128,
}

/// Measures the machine, where the clusters will keep their data.
pub fn measure() -> anyhow::Result<Machine> {
    Ok(Machine {
        processor: processor().unwrap_or_else(|| "unknown processor".to_owned()),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
        durable_write_us: write_us().context("cannot measure the disk")?,
        round_trip_us: round_trip_us().context("cannot measure the loopback")?,
    })
}

fn processor() -> Option<String> {
    let info = fs::read_to_string("/proc/cpuinfo").ok()?;
    let (_, name) = info.lines().find(|line| line.starts_with("model name"))?.split_once(':')?;
    Some(name.trim().replace("(R)", "").replace("(TM)", ""))
}

/// The median time of overwriting 4 KiB of a file in place and making it durable.
fn write_us() -> io::Result<u128> {
    let file = tempfile::tempfile()?;
    file.write_all_at(&vec![7; BLOCK_BYTES * WRITES as usize], 0)?;
    file.sync_all()?;
    median_us(WRITES, |number| {
        file.write_all_at(&[8; BLOCK_BYTES], number * BLOCK_BYTES as u64)?;
        file.sync_data()
    })
}

/// The median time of one byte there and back, both ends asleep in between.
fn round_trip_us() -> io::Result<u128> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let mut near = TcpStream::connect(listener.local_addr()?)?;
    let (mut far, _) = listener.accept()?;
    near.set_nodelay(true)?;
    far.set_nodelay(true)?;
    let echo = std::thread::spawn(move || {
        let mut byte = [0];
        while far.read_exact(&mut byte).is_ok() && far.write_all(&byte).is_ok() {}
    });
    let time = median_us(ROUND_TRIPS, |_| {
        near.write_all(&[1])?;
        near.read_exact(&mut [0])
    });
    drop(near);
    // It ends because its connection has.
    echo.join().ok();
    time
}

/// How long a step takes, in the median.
fn median_us(steps: u64, mut step: impl FnMut(u64) -> io::Result<()>) -> io::Result<u128> {
    let mut times = Vec::new();
    for number in 0..steps {
        let started = Instant::now();
        step(number)?;
        times.push(started.elapsed());
    }
    times.sort_unstable();
    Ok(times[times.len() / 2].as_micros())
}

impl Machine {
    /// The times are left out, since they differ from run to run.
    pub fn is_like(&self, other: &Machine) -> bool {
        self.processor == other.processor && self.cores == other.cores
    }
}

impl fmt::Display for Machine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Machine { processor, cores, durable_write_us, round_trip_us } = self;
        write!(
            f,
            "{cores} cores ({processor}), where a durable write of 4 KiB takes {durable_write_us} µs and a round trip over \
             loopback {round_trip_us} µs"
        )
    }
}

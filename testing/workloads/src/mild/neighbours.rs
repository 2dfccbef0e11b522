//! Clients that are a nuisance to others. Their own errors are not judged. Each function returns when its clients have ended.
//!
//! Computation takes no simulated time, except that Lua needs 10 µs for each byte of a string that it compares.

use std::collections::VecDeque;
use std::io::Write;
use std::net::{SocketAddr, TcpStream};
use std::ops::Range;
use std::sync::Mutex;
use std::thread::sleep;
use std::time::{Duration, Instant};

use serde_json::json;
use types::sync::lock;

use super::refusals;
use crate::{kv, net};

const TIME_PER_BYTE: Duration = Duration::from_micros(10);

/// Stays within the budget of a script that runs in the log, so every replica takes that long to apply it.
const SLOW_COMMAND: &str = "local s = ('a'):rep(ARGV[1]) local _ = s < s return redis.call('incr', 'slow')";
/// Exceeds that budget first, so it holds the shard while it runs.
const LONG_SCRIPT: &str = "for i = 1, 550000 do end
    local s = ('a'):rep(ARGV[1]) local _ = s < s return redis.call('incr', 'slow')";
const LONG_SCRIPT_TIME: Duration = Duration::from_millis(40);
/// How many clients repeat it.
pub(super) const SCRIPT_CLIENTS: usize = 4;

/// Ten clients a second arrive at each port, and each waits for this many arrivals.
const ARRIVAL_INTERVAL: Duration = Duration::from_millis(100);
const ARRIVALS_AWAITED: usize = 4;
/// After this many arrivals comes a client that waits.
const PATIENT_EVERY: usize = 5;

/// Each long script, from its request to its reply.
static SCRIPTS: Mutex<Vec<Range<Instant>>> = Mutex::new(Vec::new());

/// Sends one Redis command that takes this long.
pub fn run_slow_command(redis: SocketAddr, takes: Duration) {
    eval(redis, SLOW_COMMAND, takes, &mut None).ok();
}

/// A few Redis clients each repeat a long script, without a pause.
pub fn repeat_long_scripts(redis: SocketAddr, lasts: Duration) {
    let end = Instant::now() + lasts;
    let repeat = || {
        let mut connection = None;
        while Instant::now() < end {
            let sent = Instant::now();
            match eval(redis, LONG_SCRIPT, LONG_SCRIPT_TIME, &mut connection) {
                Ok(()) => {
                    let script = sent..Instant::now();
                    lock(&SCRIPTS).push(script);
                }
                Err(_) => sleep(LONG_SCRIPT_TIME),
            }
        }
    };
    std::thread::scope(|scope| {
        for _ in 0..SCRIPT_CLIENTS {
            scope.spawn(repeat);
        }
    });
}

/// Clients of Redis and etcd each send a write, and soon close their connection, as web requests with a time-out do.
///
/// A few Redis clients among them wait, and must not be refused. The other waiting clients are in the log before a queue forms.
pub fn give_up_on_writes(member: usize, redis: SocketAddr, etcd: SocketAddr, lasts: Duration) {
    let login = net::token().map(|token| format!("auth {token}\r\n")).unwrap_or_default();
    let set = format!("{login}set impatient 1\r\n");
    let body = json!({ "key": kv::encode("impatient") }).to_string();
    let put = format!(
        "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\n{}Content-Length: {}\r\n\r\n{body}",
        net::authorization(),
        body.len()
    );
    let send = |address, request: &str| -> anyhow::Result<TcpStream> {
        let mut stream = net::connect(address)?;
        stream.write_all(request.as_bytes())?;
        Ok(stream)
    };
    let end = Instant::now() + lasts;
    let mut waiting = VecDeque::new();
    let wait = || {
        if let Err(error) = net::redis(redis).and_then(|mut it| it.call("set patient 1")) {
            refusals::note("a client behind impatient ones", member, &error);
        }
    };
    std::thread::scope(|scope| {
        for arrival in (1_usize..).take_while(|_| Instant::now() < end) {
            waiting.push_back([send(redis, &set), send(etcd, &put)]);
            if arrival.is_multiple_of(PATIENT_EVERY) {
                scope.spawn(wait);
            }
            sleep(ARRIVAL_INTERVAL);
            if waiting.len() == ARRIVALS_AWAITED {
                waiting.pop_front();
            }
        }
        waiting.clear();
    });
}

/// All long scripts that have been answered.
pub(super) fn long_scripts() -> Vec<Range<Instant>> {
    lock(&SCRIPTS).clone()
}

fn eval(
    redis: SocketAddr,
    script: &str,
    takes: Duration,
    kept: &mut Option<cluster::redis::Connection>,
) -> anyhow::Result<()> {
    let mut connection = kept.take().map_or_else(|| net::redis(redis), Ok)?;
    let bytes = (takes.as_micros() / TIME_PER_BYTE.as_micros()).to_string();
    connection.send([vec!["eval", script, "0", &bytes]])?;
    connection.read_text()?;
    *kept = Some(connection);
    Ok(())
}

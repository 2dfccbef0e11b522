//! Short commands that add much memory, alone and in scripts, never take a keyspace past its hard limit.

use std::time::Duration;

use anyhow::{bail, ensure};
use cluster::redis::{Connection, Reply};

use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(200);

/// The client repeats these. Each says whether it fits below the hard limit, which is 16 MiB above a small quota.
const COMMANDS: [(&[&str], bool); 7] = [
    (&["setrange", "small", "50000", "x"], true),
    (&["setrange", "small", "24000000", "x"], false),
    (&["copy", "small", "copy", "replace"], true),
    (&["setbit", "bits", "200000000", "1"], false),
    (&["bitfield", "bits", "set", "u8", "#24000000", "1"], false),
    (&["eval", "return redis.call('setrange', 'text', 24000000, 'x')", "0"], false),
    (&["eval", COPY_OF_HALF, "0"], false),
];

/// Only the first value fits. Neither stays, so that checkpoints are small.
const COPY_OF_HALF: &str = "redis.call('setrange', 'half', 12000000, 'x')
    local copied = redis.pcall('copy', 'half', 'other') redis.call('del', 'half', 'other') return copied";

/// The workload, in the keyspace with this name.
pub struct Growth(pub &'static str);

/// What the client saw.
#[derive(Default)]
pub struct History {
    sent: usize,
    refused: usize,
    /// Commands that ran although they do not fit, or were refused although they do.
    misjudged: Vec<String>,
}

impl Growth {
    /// How its keyspace must be created.
    pub const KEYSPACE_OPTIONS: &str = "--model redis --quota 4MiB";
}

impl History {
    fn send_next(&mut self, connection: &mut Connection) -> anyhow::Result<()> {
        let (command, fits) = COMMANDS[self.sent % COMMANDS.len()];
        self.sent += 1;
        connection.send([command.to_vec()])?;
        let reply = connection.read()?;
        let has_run = match &reply {
            Reply::Error(error) if error.contains("OOM") && !error.contains("disk") => false,
            Reply::Error(error) => bail!("{error}"),
            _ => true,
        };
        self.refused += usize::from(!has_run);
        if has_run != fits {
            self.misjudged.push(format!("`{}` is answered with {}", command.join(" "), reply.flat()));
        }
        Ok(())
    }
}

impl Workload for Growth {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let mut history = History::default();
        cluster.client(self.0, PAUSE, net::redis, |connection| history.send_next(connection));
        // The faults may have let few commands through.
        cluster.read_everywhere(self.0, |member| {
            let mut connection = net::redis(member)?;
            COMMANDS.iter().try_for_each(|_| history.send_next(&mut connection))
        })?;
        Ok(history)
    }

    fn check(History { sent, refused, misjudged }: &History) -> anyhow::Result<String> {
        ensure!(misjudged.is_empty(), "{}", misjudged[0]);
        Ok(format!("{refused} of {sent} commands were refused for their growth"))
    }
}

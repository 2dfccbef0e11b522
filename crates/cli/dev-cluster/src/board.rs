//! What `althing dev` shows: a table when the cluster serves, then one status line that stays alive. On a terminal
//! the line is redrawn in place; elsewhere a line is printed when something other than the counters changes.

use std::io::{self, IsTerminal, Write};
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use http::{Method, StatusCode};
use report::output::{bad, faint, good};
use report::table::{Cell, Table};

use super::nodes::{Death, Nodes, RESTART_DELAY};
use super::plan::Plan;
use api_types::keyspace::{CreateRequest, PATH};
use client::api::ApiFailure;
use client::{Cause, Client, ServerStatus};

/// How long a node may take to tell how it is doing.
const STATUS_TIMEOUT: Duration = Duration::from_millis(500);
/// Over how long writes are counted for the rate.
const RATE_INTERVAL: Duration = Duration::from_secs(1);

/// What is known of the cluster and what has been shown of it.
pub struct Board {
    probes: Vec<Client>,
    last: Vec<Option<ServerStatus>>,
    /// Which nodes are healthy, once one has asked for a login. Asking for their status again would look like an intrusion.
    health: Option<Vec<bool>>,
    has_formed: bool,
    table_shown: bool,
    terminal: bool,
    drawn: String,
    rate: Rate,
}

impl Board {
    /// A board for this cluster, and its opening line.
    pub fn new(plan: &Plan) -> Board {
        let probes: Vec<_> = plan.nodes.iter().map(|node| Client::to(&[node.endpoint()])).collect();
        let board = Board {
            last: vec![None; probes.len()],
            probes,
            health: None,
            has_formed: false,
            table_shown: false,
            terminal: io::stdout().is_terminal(),
            drawn: String::new(),
            rate: Rate::default(),
        };
        let (count, consensus, dir) = (plan.count(), plan.consensus, plan.dir.display());
        print(&format!("starting {count} with {consensus}; data and logs are in {dir}"));
        board
    }

    /// Whether the cluster has served and the table been shown.
    pub fn shown(&self) -> bool {
        self.table_shown
    }

    /// Whether every node has known a leader. Large keyspaces may take any time to load after that.
    pub fn has_formed(&self) -> bool {
        self.has_formed
    }

    /// Asks every node how it is doing, and shows what changed.
    pub async fn look(&mut self, nodes: &Nodes) {
        if self.health.is_none() {
            self.ask_for_status(nodes).await;
        }
        if self.health.is_some() {
            self.health = Some(self.passes("/health?exclude=NOSPACE").await);
        }
        if self.table_shown {
            return self.draw(nodes);
        }
        let has_formed = match &self.health {
            Some(health) => !health.contains(&false),
            None => {
                self.last.iter().all(|status| status.as_ref().is_some_and(|status| status.leader != 0))
                    && self.create_system(nodes.plan()).await
            }
        };
        self.has_formed |= has_formed;
        if has_formed && !self.passes("/readyz/keyspaces").await.contains(&false) {
            self.show_table(nodes);
        }
    }

    async fn ask_for_status(&mut self, nodes: &Nodes) {
        let mut asked = tokio::task::JoinSet::new();
        for (index, probe) in self.probes.iter().enumerate().filter(|(index, _)| nodes.pid(*index).is_some())
        {
            let probe = probe.clone();
            asked.spawn_local(async move {
                (index, tokio::time::timeout(STATUS_TIMEOUT, probe.try_status()).await)
            });
        }
        let mut found = vec![None; self.probes.len()];
        while let Some(answer) = asked.join_next().await {
            match answer {
                Ok((index, Ok(Ok(status)))) => found[index] = Some(status),
                Ok((_, Ok(Err(error)))) if error.cause == Cause::Credentials => {
                    self.health = Some(Vec::new())
                }
                _ => {}
            }
        }
        self.last = found;
        if let Some(revision) = self.last.iter().flatten().map(|status| status.revision).max() {
            self.rate.count(Instant::now(), revision);
        }
    }

    /// Whether each node passes a check that needs no login.
    async fn passes(&self, path: &str) -> Vec<bool> {
        let ask = async |probe: &Client| {
            let asked = probe.api_stream(Method::GET, path, Default::default());
            matches!(tokio::time::timeout(STATUS_TIMEOUT, asked).await, Ok(Ok(_)))
        };
        join_all(self.probes.iter().map(ask)).await
    }

    /// Creates the keyspace that the services need. Returns `false` if that is worth another attempt.
    async fn create_system(&self, plan: &Plan) -> bool {
        if !plan.has_keyspaces() {
            return true;
        }
        let request = CreateRequest { name: keyspaces::SYSTEM.to_owned(), ..CreateRequest::default() };
        let path = format!("{PATH}/{}", keyspaces::SYSTEM);
        match self.probes[0].api_get::<serde_json::Value>(&path).await {
            Ok(system) => system["state"] == "ready",
            Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => {
                match self.probes[0].api_send::<serde_json::Value>(Method::POST, PATH, &request).await {
                    Err(ApiFailure::Refused { code, .. }) => code == "too_many_groups",
                    created => created.is_ok(),
                }
            }
            // Authentication is on, and only an administrator can create it.
            Err(ApiFailure::Refused { .. }) => true,
            Err(_) => false,
        }
    }

    /// Prints a line above the status line.
    pub fn say(&mut self, text: &str) {
        self.erase();
        print(text);
    }

    /// Reports a node that died.
    pub fn death(&mut self, nodes: &Nodes, death: &Death, restart: bool) {
        let node = &nodes.plan().nodes[death.index];
        let then = match restart {
            true => format!("restarting it in {} s", RESTART_DELAY.as_secs()),
            false => "not restarting it".to_owned(),
        };
        let text = format!("{} {}; {then} (log: {})", bad(&node.name), death.how, node.log.display());
        self.say(&text);
    }

    /// Reports a node that was started again.
    pub fn restarted(&mut self, nodes: &Nodes, index: usize) {
        let pid = nodes.pid(index).unwrap_or_default();
        self.say(&format!("{} restarted (pid {pid})", nodes.plan().nodes[index].name));
    }

    fn show_table(&mut self, nodes: &Nodes) {
        let mut rows = Table::new(&["node", "clients", "peers", "pid", "state", "log"]);
        for (index, node) in nodes.plan().nodes.iter().enumerate() {
            let leads = self.last[index].as_ref().is_some_and(|status| status.leader == status.member);
            rows.add_row([
                Cell::new(&node.name),
                Cell::new(node.endpoint()),
                Cell::new(format_args!("127.0.0.1:{}", node.peer_port)),
                Cell::new(nodes.pid(index).unwrap_or_default()),
                Cell::verdict(if leads { "ready, leads" } else { "ready" }, true),
                Cell::new(node.log.display()),
            ]);
        }
        let endpoints = nodes.plan().endpoints();
        let althing = std::env::args_os().next().unwrap_or_else(|| "althing".into());
        let althing = report::escape::shell_word(althing.display());
        let dashboard = format!("http://{}/ui/", nodes.plan().nodes[0].endpoint());
        print(&format!("\n{rows}\n\nDashboard: {dashboard}\n\nTry, in another terminal:"));
        print(&format!("  export ALTHING_ENDPOINTS={endpoints}"));
        print(&format!("  {althing} put greeting hello"));
        print(&format!("  {althing} watch greeting"));
        print(&format!("  {althing} lock deploy -- echo the lock is held"));
        for line in nodes.plan().named_ports.iter().flat_map(|port| port.try_lines(&althing)) {
            print(&format!("  {line}"));
        }
        print("");
        if let Some(notice) = process_kit::DEVELOPMENT_NOTICE {
            print(&format!("Note: {notice}"));
        }
        print(&faint("Ctrl-C stops the cluster."));
        self.table_shown = true;
    }

    fn draw(&mut self, nodes: &Nodes) {
        let steady = self.steady_part(nodes);
        if self.terminal {
            let text = format!("{steady} · {}", self.counters());
            print_raw(&format!("\r\x1b[2K{text}"));
            self.drawn = text;
        } else if steady != self.drawn {
            print(&format!("{steady} · {}", self.counters()));
            self.drawn = steady;
        }
    }

    /// What is worth a new line where lines cannot be redrawn: who leads, and who is up.
    fn steady_part(&self, nodes: &Nodes) -> String {
        let names = nodes.plan().nodes.iter().map(|node| &node.name);
        let best = self.last.iter().flatten().max_by_key(|status| status.term);
        let leader = best.and_then(|best| self.last.iter().flatten().position(|s| s.member == best.leader));
        let leads = match (best, leader) {
            _ if self.health.is_some() => "authentication was turned on".to_owned(),
            (Some(best), Some(_)) => {
                let index =
                    self.last.iter().position(|s| s.as_ref().is_some_and(|s| s.member == best.leader));
                let name = index.map_or("?", |index| &nodes.plan().nodes[index].name);
                format!("{name} leads term {}", best.term)
            }
            (Some(best), None) => format!("{} since term {}", bad("no leader"), best.term),
            (None, _) => bad("no node answers"),
        };
        let is_up =
            |index: usize| self.health.as_ref().map_or(self.last[index].is_some(), |health| health[index]);
        let states = names.enumerate().map(|(index, name)| match (nodes.pid(index), is_up(index)) {
            (None, _) => bad(format_args!("{name} dead")),
            (Some(_), false) => bad(format_args!("{name} starting")),
            (Some(_), true) => good(format_args!("{name} up")),
        });
        format!("{} · {leads} · {}", nodes.plan().consensus, states.collect::<Vec<_>>().join(" "))
    }

    fn counters(&self) -> String {
        if self.health.is_some() {
            return "see althing status --user NAME".to_owned();
        }
        format!("revision {} · {} writes/s", self.rate.revision, self.rate.per_second)
    }

    fn erase(&mut self) {
        if self.terminal && !self.drawn.is_empty() {
            print_raw("\r\x1b[2K");
        }
    }
}

/// Revisions a second, counted over whole intervals.
#[derive(Default)]
struct Rate {
    revision: i64,
    per_second: i64,
    since: Option<(Instant, i64)>,
}

impl Rate {
    fn count(&mut self, now: Instant, revision: i64) {
        self.revision = revision;
        let Some((since, from)) = self.since else {
            self.since = Some((now, revision));
            return;
        };
        let elapsed = now.duration_since(since);
        if elapsed >= RATE_INTERVAL {
            self.per_second = ((revision - from) as f64 / elapsed.as_secs_f64()).round() as i64;
            self.since = Some((now, revision));
        }
    }
}

fn print(text: &str) {
    print_raw(&format!("{text}\n"));
}

/// Whoever closed our output no longer looks; the cluster runs on until it is told to stop.
fn print_raw(text: &str) {
    let mut out = io::stdout().lock();
    if let Err(error) = out.write_all(text.as_bytes()).and_then(|()| out.flush()) {
        eprintln!("warning: cannot write to standard output: {error}");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_revisions_over_the_time_they_took() {
        let start = Instant::now();
        let mut rate = Rate::default();
        rate.count(start, 100);
        rate.count(start + Duration::from_millis(500), 900);
        assert_eq!(rate.per_second, 0);
        rate.count(start + Duration::from_secs(2), 1100);
        assert_eq!((rate.per_second, rate.revision), (500, 1100));
    }
}

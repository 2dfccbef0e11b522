//! `althing dev --find-leader`: tells a script which process to kill and which ports to use, so that it need not guess either.

use std::path::Path;
use std::time::{Duration, Instant};

use client::{Cause, Client};
use http::Method;
use report::failure::{Failure, Outcome};
use report::output;

use crate::run_file::{self, RunningNode};

/// Covers the cluster's start, or a node's restart and an election.
const TIMEOUT: Duration = Duration::from_secs(60);
/// After this long, it says what it waits for.
const QUIET_WAIT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(250);

enum Look {
    /// The shell variables.
    Found(String),
    /// The reason.
    NotReady(String),
}

enum Role {
    Leader,
    Follower,
    NoReplica,
    NotReady,
}

/// Prints `pid=… leader=… follower=…` for the first shard of `keyspace`, in the cluster that runs in `dir`.
///
/// It waits until every node serves, so that killing the leader leaves a quorum even just after an earlier kill.
///
/// # Errors
/// No cluster runs there, it has no port for the keyspace, or it does not get ready.
pub fn print_leader(dir: &Path, keyspace: &str) -> Outcome {
    keyspaces::check_name(keyspace).map_err(Failure::new)?;
    process_kit::block_on(Box::pin(async {
        let started = Instant::now();
        let mut reported = None;
        loop {
            let nodes = run_file::read(dir)?;
            let reason = match look(&nodes, keyspace).await? {
                Look::Found(variables) if run_file::read(dir)? == nodes => return output::line(variables),
                Look::Found(_) => "a node has just restarted".to_owned(),
                Look::NotReady(reason) => reason,
            };
            if started.elapsed() > TIMEOUT {
                return Err(Failure::new(format_args!("gave up after {} s: {reason}", TIMEOUT.as_secs())));
            }
            if started.elapsed() > QUIET_WAIT && reported.as_ref() != Some(&reason) {
                eprintln!("waiting: {reason}");
                reported = Some(reason);
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }))
}

async fn look(nodes: &[RunningNode], keyspace: &str) -> Result<Look, Failure> {
    if nodes.len() == 1 {
        return Err(Failure::new("the cluster has only one node, and so no follower"));
    }
    let mut leaders = Vec::new();
    let mut follower = None;
    for node in nodes {
        let port = node.ports.get(keyspace).ok_or_else(|| {
            Failure::new(format_args!("this cluster has no port for {keyspace}"))
                .next(format_args!("start it with a free port: althing dev --listen {keyspace}=PORT"))
        })?;
        let not_serving = || Ok(Look::NotReady(format!("the node at {} does not serve", node.endpoint)));
        let Some(pid) = node.pid else { return not_serving() };
        match role(node, keyspace).await? {
            Role::Leader => leaders.push(format!("pid={pid} leader={port}")),
            Role::Follower => follower = Some(port),
            Role::NoReplica => {}
            Role::NotReady => return not_serving(),
        }
    }
    Ok(match (&leaders[..], follower) {
        ([leader], Some(port)) => Look::Found(format!("{leader} follower={port}")),
        _ if nodes.is_empty() => Look::NotReady("the cluster is starting".to_owned()),
        ([], None) => Look::NotReady(format!("no node has a keyspace called {keyspace}")),
        _ => Look::NotReady(format!("{keyspace} lacks a leader or a follower")),
    })
}

async fn role(node: &RunningNode, keyspace: &str) -> Result<Role, Failure> {
    let client = Client::to(std::slice::from_ref(&node.endpoint));
    let status = match client.try_status().await {
        Ok(status) if status.leader != 0 => status,
        Err(error) if error.cause == Cause::Credentials => {
            return Err(Failure::new("authentication is on, and --find-leader cannot log in")
                .next("althing status --user NAME"));
        }
        _ => return Ok(Role::NotReady),
    };
    if keyspace == keyspaces::DEFAULT {
        return Ok(if status.leader == status.member { Role::Leader } else { Role::Follower });
    }
    // A node that is still opening its replicas does not list them.
    if client.api_stream(Method::GET, "/readyz/keyspaces", Default::default()).await.is_err() {
        return Ok(Role::NotReady);
    }
    let Ok(Some(status)) = client.try_member_status().await else { return Ok(Role::NotReady) };
    Ok(match status.groups.iter().find(|group| group.keyspace == keyspace && group.shard == 0) {
        None => Role::NoReplica,
        Some(group) if !group.is_serving() => Role::NotReady,
        Some(group) if group.is_leader => Role::Leader,
        Some(_) => Role::Follower,
    })
}

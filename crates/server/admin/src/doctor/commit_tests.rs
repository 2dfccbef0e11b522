//! Asks the members that would remain after a stop to prove that they can commit now.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api_types::commit_test::{CommitTest, CommitTestRequest, PATH, TestedReplica};
use client::Client;
use client::api::ApiFailure;
use futures_util::future::join_all;
use http::{Method, StatusCode};
use keyspaces::DEFAULT;
use report::failure::Failure;

use super::facts::{Facts, State};
use super::members;

/// Together longer than a member with the most groups waits for its replicas.
const ANSWER_TIME: Duration = Duration::from_secs(12);
const ANSWER_ELECTION_TIMEOUTS: u32 = 8;

const CATCH_UP_TIME: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// A log index for each keyspace and shard.
type Positions = BTreeMap<(String, u64), u64>;

/// Adds the outcomes to the facts.
pub async fn run(client: &Client, facts: &mut Facts, stopping: u64) {
    let committed = &committed(facts);
    let mut tests = Vec::new();
    for member in facts.members.iter_mut().flatten() {
        if member.id != stopping
            && let Ok(state) = &mut member.state
        {
            tests.push(async move {
                let outcome = test(client, state, stopping, committed).await;
                state.commit_test = Some(outcome.map_err(|failure| failure.what().to_owned()));
            });
        }
    }
    join_all(tests).await;
}

async fn test(
    client: &Client,
    state: &State,
    stopping: u64,
    committed: &Positions,
) -> Result<CommitTest, Failure> {
    let member = client.at(&state.url)?;
    let Some(election_timeout) = state.told.election_timeout_ms.map(Duration::from_millis) else {
        return await_positions(&member, committed).await;
    };
    let member = member.with_timeout(ANSWER_TIME + ANSWER_ELECTION_TIMEOUTS * election_timeout);
    let request = CommitTestRequest { stopping: Some(format!("{stopping:x}")) };
    match member.api_send(Method::POST, PATH, &request).await {
        Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => {
            await_positions(&member, committed).await
        }
        answer => Ok(answer?),
    }
}

/// etcd and releases up to 0.5.0 have no test. They must apply what was `committed` when the question was asked.
async fn await_positions(member: &Client, committed: &Positions) -> Result<CommitTest, Failure> {
    let deadline = Instant::now() + CATCH_UP_TIME;
    loop {
        let state = members::ask(member).await?;
        let judge = |keyspace: &str, shard, applied| {
            let behind =
                committed.get(&(keyspace.to_owned(), shard)).map_or(0, |index| index.saturating_sub(applied));
            let error = (behind > 0).then(|| format!("it is {behind} entries behind"));
            TestedReplica { keyspace: keyspace.to_owned(), shard, error }
        };
        let mut replicas = vec![judge(DEFAULT, 0, state.applied)];
        replicas.extend(state.told.groups.iter().map(|it| judge(&it.keyspace, it.shard, it.applied)));
        if replicas.iter().all(|replica| replica.error.is_none()) || Instant::now() >= deadline {
            return Ok(CommitTest { replicas, unreached_members: Vec::new() });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn committed(facts: &Facts) -> Positions {
    let mut positions = Positions::new();
    for (_, state) in facts.answering() {
        let groups = state.told.groups.iter().map(|it| (it.keyspace.as_str(), it.shard, it.index));
        for (keyspace, shard, index) in groups.chain([(DEFAULT, 0, state.committed)]) {
            let highest = positions.entry((keyspace.to_owned(), shard)).or_default();
            *highest = index.max(*highest);
        }
    }
    positions
}

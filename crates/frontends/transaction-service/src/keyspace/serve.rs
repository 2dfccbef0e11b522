//! Executes the coordinator's requests on this member's replica of a keyspace.

use etcd_machine::BranchCommand;
use rpc::{Codec, Method};
use service_kit::{Branches, Host, StoreError};

use super::errors::{of_api, of_store};
use super::request::{Found, Reply, Request, Served, Step, Waiting};
use crate::participant::{BranchError, ErrorKind};

/// `None` means that the request was not executed.
pub(super) const BRANCHES: Method<Request, Option<Served>> =
    Method::new("branches", Codec::WIRE, Codec::WIRE);

/// Answers a coordinator on another member, until this member stops.
pub fn serve_peers(host: &Host) {
    let serving = host.clone();
    host.serve_peers(&BRANCHES, move |request| {
        let host = serving.clone();
        async move { Some(serve(&host, &request).await.ok()) }
    });
}

/// Fails, without any effect, if this member cannot serve the keyspace now.
pub(super) async fn serve(host: &Host, request: &Request) -> Result<Served, BranchError> {
    let branches = host.branches(&request.keyspace).map_err(of_api)?;
    if !branches.is_caught_up() {
        return Err(BranchError::new(ErrorKind::Unavailable, "the keyspace is catching up after a start"));
    }
    let reply = execute(&branches, request).await.unwrap_or_else(|error| Reply::Failed(of_store(error)));
    Ok(Served { instance: branches.instance(), reply })
}

async fn execute(branches: &Branches, Request { caller, step, .. }: &Request) -> Result<Reply, StoreError> {
    Ok(match step.clone() {
        Step::Read(key) => {
            let pair = branches.store().by(caller).get(key).await?;
            Reply::Read(pair.map(|pair| Found { value: pair.value, revision: pair.mod_revision }))
        }
        Step::Command(BranchCommand::Prepare(prepare)) => {
            Reply::State(branches.prepare(prepare, caller).await?)
        }
        Step::Command(BranchCommand::Finish { id, commits }) => {
            Reply::State(branches.finish(id, commits).await?)
        }
        Step::Command(BranchCommand::Forget(ids)) => {
            branches.forget(&ids).await?;
            Reply::Forgotten
        }
        Step::ListPrepared => {
            let prepared = branches.prepared().await?.into_iter();
            Reply::Prepared(
                prepared.map(|(id, age)| Waiting { id, age_ms: age.as_millis() as u64 }).collect(),
            )
        }
        Step::ListEnded => Reply::Ended(branches.ended().await?),
    })
}

//! `althing keyspace move`, `rebuild` and `cancel-move`: an operator's changes to one replica.

use api_types::keyspace::CHANGE_TIMEOUT;
use api_types::placement::{Move, MoveRequest, PATH};
use clap::Args;
use client::placement::failure;
use client::{Client, members};
use http::Method;

use super::command::parse_name;
use crate::failure::{Failure, Outcome};
use crate::output;

/// `althing keyspace cancel-move`.
#[derive(Debug, Args)]
pub struct ShardArgs {
    /// The keyspace
    #[arg(value_parser = parse_name)]
    name: String,
    /// The shard, as `althing keyspace show` numbers it
    #[arg(long, value_name = "N")]
    shard: usize,
}

/// `althing keyspace move`.
#[derive(Debug, Args)]
pub struct MoveArgs {
    #[command(flatten)]
    shard: ShardArgs,
    /// The member that has the replica: a name or id
    #[arg(long, value_name = "MEMBER")]
    from: String,
    /// The member that gets it
    #[arg(long, value_name = "MEMBER")]
    to: String,
}

/// `althing keyspace rebuild`.
#[derive(Debug, Args)]
pub struct RebuildArgs {
    #[command(flatten)]
    shard: ShardArgs,
    /// The member that has the replica: a name or id
    #[arg(long, value_name = "MEMBER")]
    member: String,
}

pub(super) async fn run_move(client: &Client, MoveArgs { shard, from, to }: &MoveArgs) -> Outcome {
    let request = MoveRequest { from: id_of(client, from).await?, to: Some(id_of(client, to).await?) };
    begin(client, shard, &request).await
}

pub(super) async fn run_rebuild(client: &Client, RebuildArgs { shard, member }: &RebuildArgs) -> Outcome {
    begin(client, shard, &MoveRequest { from: id_of(client, member).await?, to: None }).await
}

pub(super) async fn run_cancel(client: &Client, shard: &ShardArgs) -> Outcome {
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let step: Move = patient.api_send(Method::DELETE, &shard.path(), &()).await.map_err(failure)?;
    let [_, to] = step.ends();
    print(
        client,
        &step,
        format!("cancelled the copy of a {} to {to}, unless it was complete", step.subject()),
    )
}

async fn begin(client: &Client, shard: &ShardArgs, request: &MoveRequest) -> Outcome {
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let step: Move = patient.api_send(Method::PUT, &shard.path(), request).await.map_err(failure)?;
    let (subject, [from, to]) = (step.subject(), step.ends());
    let text = match step.to {
        Some(_) => format!("moving a {subject} from {from} to {to}"),
        None => format!("dropping the {subject} on {from}, to copy it again"),
    };
    print(client, &step, format!("{text}; `althing keyspace plan` shows what is left"))
}

fn print(client: &Client, step: &Move, text: String) -> Outcome {
    match client.json {
        true => output::json(&serde_json::json!(step)),
        false => output::line(report::escape::controls(text)),
    }
}

async fn id_of(client: &Client, member: &str) -> Result<String, Failure> {
    Ok(format!("{:x}", members::find(client, member).await?.id))
}

impl ShardArgs {
    fn path(&self) -> String {
        format!("{PATH}/moves/{}/{}", self.name, self.shard)
    }
}

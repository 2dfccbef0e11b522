//! Tells a stored cluster that a node has a new peer port. Members dial the listed URL for some calls, such as those of an upgrade.

use client::Client;
use client::proto::pb;
use report::failure::Failure;

use crate::options::Options;
use crate::plan::{NodePlan, Plan};

/// Updates the list of members, and then keeps the port for later runs.
///
/// # Errors
/// The cluster refuses, as it does while authentication is on.
pub async fn publish(plan: &Plan, node: &NodePlan, options: &Options) -> Result<(), Failure> {
    let client = Client::to(&plan.nodes.iter().map(NodePlan::endpoint).collect::<Vec<_>>());
    let members = client.read(&pb::MemberListRequest::default()).await?.members;
    let member = members.iter().find(|member| member.name == node.name);
    let id = member.ok_or_else(|| Failure::new(format_args!("{} is not a member", node.name)))?.id;
    client.write(&pb::MemberUpdateRequest { id, peer_urls: vec![node.peer_url()] }).await?;
    plan.store_shape(options)
}

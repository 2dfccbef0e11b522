//! `GET /althing/v1/gossip/members`, and the metrics of gossip.

use std::net::SocketAddr;
use std::sync::Arc;

use gossip::{Gossip, Member, State};
use http::StatusCode;
use serde::Serialize;
use service_kit::{ApiError, json};
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Route, Schema, handler};

use super::Metadata;

const PATH: &str = "/althing/v1/gossip/members";

/// Shows this process's view of the group.
pub struct GossipRoutes {
    gossip: Gossip,
}

#[derive(Serialize)]
struct Listing {
    members: Vec<Row>,
}

#[derive(Serialize)]
struct Row {
    name: String,
    address: SocketAddr,
    state: &'static str,
    incarnation: u64,
    #[serde(flatten)]
    metadata: Option<Metadata>,
}

impl GossipRoutes {
    /// Shows what `gossip` knows.
    pub fn new(gossip: Gossip) -> Arc<GossipRoutes> {
        Arc::new(GossipRoutes { gossip })
    }

    /// The routes, for a member or an agent.
    pub fn routes<C: 'static>(self: &Arc<Self>) -> Vec<Route<C>> {
        let list = handler(self, |this, _, _| std::future::ready(Ok(json::ok(&this.listing()))));
        let wrong_method = handler(&(), |(), _, _| {
            std::future::ready(Err(ApiError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "method_not_allowed",
                "use GET",
            )))
        });
        vec![
            Route::get(PATH, Access::User, Some(list_gossip_members()), list),
            Route::any(PATH, Access::Public, wrong_method),
        ]
    }

    /// This process first.
    fn members(&self) -> Vec<Member> {
        std::iter::once(self.gossip.me()).chain(self.gossip.others()).collect()
    }

    fn listing(&self) -> Listing {
        let row = |member: &Member| Row {
            name: member.name.to_string(),
            address: member.address,
            state: member.state.name(),
            incarnation: member.incarnation,
            metadata: Metadata::of(member),
        };
        Listing { members: self.members().iter().map(row).collect() }
    }
}

impl Collector for GossipRoutes {
    fn write_metrics(&self, text: &mut Text) {
        let members = self.members();
        text.family(
            "althing_gossip_members",
            "gauge",
            "Members and agents in this process's view, by state.",
        );
        for state in [State::Alive, State::Suspect, State::Dead, State::Left] {
            let count = members.iter().filter(|member| member.state == state).count();
            text.sample("althing_gossip_members", &format!("state=\"{}\"", state.name()), count);
        }
        let help = "Lifeguard's score of this process's own trouble, from 0 (none) to 7.";
        text.gauge("althing_gossip_health_score", help, self.gossip.health_score());
        let traffic = self.gossip.traffic();
        text.counter("althing_gossip_sent_datagrams_total", "Gossip datagrams sent.", traffic.sent);
        text.counter(
            "althing_gossip_received_datagrams_total",
            "Gossip datagrams accepted.",
            traffic.received,
        );
        let help = "Gossip datagrams dropped because of a wrong key or format.";
        text.counter("althing_gossip_rejected_datagrams_total", help, traffic.rejected);
    }
}

fn list_gossip_members() -> Operation {
    Operation::new(
        "gossip",
        "listGossipMembers",
        "List the members and agents that this process knows by gossip, itself first",
    )
    .description("Served by agents, and by members that have --listen gossip=.")
    .response(
        200,
        "This process's view.",
        Schema::literal(
            r#"{
                "type": "object",
                "required": ["members"],
                "properties": {
                    "members": {
                        "type": "array",
                        "items": {
                            "type": "object",
                            "required": ["name", "address", "state", "incarnation"],
                            "properties": {
                                "name": {"type": "string"},
                                "address": {"type": "string"},
                                "state": {"enum": ["alive", "suspect", "dead", "left"]},
                                "incarnation": {"type": "integer"},
                                "role": {"enum": ["member", "agent"]},
                                "client_urls": {"type": "array", "items": {"type": "string"}},
                                "node": {"type": "string"},
                                "zone": {"type": "string"},
                                "is_starting": {"type": "boolean"},
                                "deregisters": {"type": "boolean"}
                            }
                        }
                    }
                }
            }"#,
            &[],
        ),
    )
}

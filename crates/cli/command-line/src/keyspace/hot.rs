//! `althing keyspace hot`: the busiest keys, prefixes and slots.

use api_types::keyspace::PATH;
use api_types::load::{HotKeys, HotSpot};
use clap::Args;
use client::Client;
use client::placement::failure;

use super::command::parse_name;
use crate::failure::Outcome;
use crate::output;
use crate::table::Table;

/// `althing keyspace hot`.
#[derive(Debug, Args)]
pub struct HotArgs {
    /// The keyspace
    #[arg(value_parser = parse_name)]
    name: String,
    /// The most rows in each table
    #[arg(long, value_name = "N", default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..=1000))]
    limit: u16,
}

pub(super) async fn run(client: &Client, HotArgs { name, limit }: &HotArgs) -> Outcome {
    let hot: HotKeys = client.api_get(&format!("{PATH}/{name}/hot?limit={limit}")).await.map_err(failure)?;
    if client.json {
        return output::json(&serde_json::json!(hot));
    }
    let lists = [("key", &hot.keys), ("prefix", &hot.prefixes), ("slot", &hot.slots)];
    let tables: Vec<_> = lists
        .into_iter()
        .filter(|(_, spots)| !spots.is_empty())
        .map(|(title, spots)| table(title, spots))
        .collect();
    match tables.is_empty() {
        true => output::line("no key that you may read was used in the last 20 seconds"),
        false => output::line(tables.join("\n\n")),
    }
}

fn table(title: &str, spots: &[HotSpot]) -> String {
    let mut table = Table::new(&[title, "requests/s", "shards"]);
    for HotSpot { name, shards, requests_per_second } in spots {
        let shards: Vec<_> = shards.iter().map(u32::to_string).collect();
        table.add_row([name.clone(), format!("{requests_per_second:.1}"), shards.join(", ")]);
    }
    table.to_string()
}

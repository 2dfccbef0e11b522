//! Compares Consul's KV store with the registry's. Each side is listed as of one moment, as in an import.

use client::Client;
use client::api::ApiFailure;
use futures_util::future::{LocalBoxFuture, try_join};
use http::StatusCode;
use migrate::Consul;
use report::failure::Failure;

use super::keys::Entry;
use crate::compare::{self, Item, Listing, Pass, differences, digest};

const ASPECTS: [&str; 2] = ["its value differs", "its flags differ"];

pub(crate) struct Sides<'a> {
    source: &'a Consul,
    ours: &'a Client,
    has_acls: bool,
}

impl<'a> Sides<'a> {
    pub(crate) async fn open(source: &'a Consul, ours: &'a Client) -> Result<Sides<'a>, Failure> {
        if ours.keyspace().is_some_and(|name| name != keyspaces::SYSTEM) {
            return Err(Failure::new("Consul's keys are in the keyspace system").next("leave out --keyspace"));
        }
        if ours.each().iter().any(|(address, _)| *address == source.endpoint.to_string()) {
            return Err(compare::itself::refusal());
        }
        let has_acls = super::agent(source).await?["DebugConfig"]["ACLsEnabled"] != false;
        Ok(Sides { source, ours, has_acls })
    }

    async fn our_entries(&self) -> Result<Vec<Entry>, Failure> {
        match self.ours.api_get("/v1/kv/?recurse").await {
            Err(ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. }) => Ok(Vec::new()),
            listed => Ok(listed?),
        }
    }
}

impl compare::Sides for Sides<'_> {
    fn noun(&self) -> &'static str {
        "key"
    }

    fn compare<'a>(&'a mut self, _: Option<&'a [Item]>) -> LocalBoxFuture<'a, Result<Pass, Failure>> {
        Box::pin(async move {
            let (theirs, ours) =
                try_join(self.source.get("kv/?recurse&consistent"), self.our_entries()).await?;
            let mut pass = differences(&listing(theirs), &listing(ours), ASPECTS);
            pass.left_out.push("the catalog, sessions and their locks, and indexes".to_owned());
            pass.left_out.extend(self.has_acls.then(|| "keys that Consul's token may not read".to_owned()));
            Ok(pass)
        })
    }
}

fn listing(entries: Vec<Entry>) -> Listing<2> {
    let digests =
        |Entry { key, value, flags }| (String::into_bytes(key), [digest(value.unwrap_or_default()), flags]);
    entries.into_iter().map(digests).collect()
}

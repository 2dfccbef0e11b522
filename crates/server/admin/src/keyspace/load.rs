//! Serves `/althing/v1/keyspaces/NAME/hot`, which shows each user the keys that it may read, and `…/leader`, which needs role `root`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api_types::keyspace::PATH;
use api_types::load::{HotKeys, HotSpot, LeaderMoved, LeaderRequest};
use etcd_machine::{KeyRange, Need, Permission, PermissionKind};
use http::{Request, StatusCode};
use keyspaces::{DEFAULT, ETCD, KeyspaceError, Keyspaces, SYSTEM, ShardSamples};
use report::output::readable;
use service_kit::{ApiError, Host, Identity, Route, json};
use serving::http::Body;
use serving::routes::{Access, Operation, Outcome, Schema, handler, path_parameter};
use types::ColdSort;

use super::placement::{member_name, parse_id};
use super::routes::refusal;

const LIMIT_DEFAULT: usize = 10;
const LIMIT_MAX: usize = 1000;

/// The API for the load of a keyspace.
pub struct LoadRoutes {
    /// The member.
    pub host: Host,
    /// What is administered.
    pub keyspaces: Keyspaces,
}

/// The rate, in thousandths, and the shards of each key, prefix or slot.
#[derive(Default)]
struct Tally(BTreeMap<Vec<u8>, (u64, BTreeSet<u32>)>);

impl LoadRoutes {
    /// The API.
    pub fn routes(self: &Arc<Self>) -> Vec<Route> {
        let limit =
            Schema::literal(r#"{"type": "integer", "minimum": 1, "maximum": 1000, "default": 10}"#, &[]);
        let hot = Operation::new(
            "keyspaces",
            "listHotKeys",
            "List the busiest keys, prefixes and slots that the caller may read",
        )
        .path("name", Schema::STRING, "The keyspace.")
        .query("limit", limit, "The most entries in each list.")
        .response(200, "Estimates from samples.", Schema::of::<HotKeys>())
        .error(404, "There is no such keyspace.");
        let leader = Operation::new("keyspaces", "moveLeader", "Make a member the leader of a shard")
            .path("name", Schema::STRING, "Any keyspace with leaders but default.")
            .body(Schema::of::<LeaderRequest>())
            .response(200, "The member leads.", Schema::of::<LeaderMoved>())
            .error(404, "There is no such keyspace.");
        vec![
            Route::get(&format!("{PATH}/{{name}}/hot"), Access::User, Some(hot), handler(self, Self::hot)),
            Route::post(
                &format!("{PATH}/{{name}}/leader"),
                Access::Root,
                Some(leader),
                handler(self, Self::move_leader),
            ),
        ]
    }

    async fn hot(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let request = request.map(drop);
        let name = path_parameter(&request, "name");
        let limit = json::query(&request, "limit").map_or(Some(LIMIT_DEFAULT), |limit| limit.parse().ok());
        let limit = limit.filter(|limit| (1..=LIMIT_MAX).contains(limit));
        let limit = limit.ok_or_else(|| {
            ApiError::invalid(format_args!("the parameter limit must be from 1 to {LIMIT_MAX}"))
        })?;
        if name == SYSTEM {
            caller.require(&[Need::Root])?;
        }
        let rights = caller.rights_in(name)?;
        if name != DEFAULT {
            self.keyspaces.locate_current(name).await.map_err(refusal)?;
        }
        let replicas = self.keyspaces.samples(name).await;
        let is_root = rights.is_none() && self.host.users().is_enabled();
        if !is_root && replicas.iter().any(|replica| replica.has_private_keys) {
            let message = "ACLs protect some nodes of this keyspace, so only a user with the role root may list its busiest keys";
            return Err(ApiError::denied(message));
        }
        Ok(json::ok(&hot_keys(&replicas, rights.as_ref().map(|rights| &rights.permissions[..]), limit)))
    }

    async fn move_leader(self: Arc<Self>, caller: Identity, request: Request<Body>) -> Outcome {
        let name = path_parameter(&request, "name").to_owned();
        let LeaderRequest { member, shard } = json::read(request.into_body()).await?;
        if name == DEFAULT {
            return Err(ApiError::invalid(
                "the leader of keyspace \"default\" is moved by etcd's MoveLeader",
            ));
        }
        let (to, located) =
            (parse_id(&member)?, self.keyspaces.locate_current(&name).await.map_err(refusal)?);
        let shards = located.shards.len();
        let ambiguous = || {
            ApiError::invalid(format_args!("keyspace {name:?} has {shards} shards; name one with --shard"))
        };
        let shard = shard.or((shards <= 1).then_some(0)).ok_or_else(ambiguous)?;
        let is_etcd = located.keyspace.model == ETCD;
        let from = self.keyspaces.move_leader(&name, shard, to).await.map_err(|error| match error {
            // etcd's MoveLeader also takes a member that is drained, or outside the leader zone.
            KeyspaceError::Catalog(why) if is_etcd => {
                let message = format!("{why}; etcd's MoveLeader moves the leader regardless");
                ApiError::new(StatusCode::PRECONDITION_FAILED, "etcd_only", message.as_str())
            }
            other => refusal(other),
        })?;
        caller.audit(format_args!("made the member {member} the leader of {name}/{shard}"));
        let members = self.host.members();
        Ok(json::ok(&LeaderMoved { from: member_name(from, &members), to: member_name(to, &members) }))
    }
}

/// Adds up the samples of the keys that `permissions` allow to read. `None` allows all.
fn hot_keys(replicas: &[ShardSamples], permissions: Option<&[Permission]>, limit: usize) -> HotKeys {
    let may_read = |key: &[u8]| {
        let allows = |it: &Permission| {
            it.kind != PermissionKind::Write && KeyRange::new(&it.key, &it.range_end).contains(key)
        };
        permissions.is_none_or(|permissions| !key.is_empty() && permissions.iter().any(allows))
    };
    let [mut keys, mut prefixes, mut slots] = [(); 3].map(|()| Tally::default());
    for ShardSamples { shard, samples, .. } in replicas {
        for sample in samples.iter().filter(|sample| may_read(&sample.key)) {
            let prefix_len =
                sample.key.iter().rposition(|byte| matches!(byte, b':' | b'/')).map_or(0, |last| last + 1);
            keys.add(&sample.key, *shard, sample.rate_milli);
            prefixes.add(&sample.key[..prefix_len], *shard, sample.rate_milli);
            slots.add(
                sample.slot.map(|slot| slot.to_string()).unwrap_or_default().as_bytes(),
                *shard,
                sample.rate_milli,
            );
        }
    }
    HotKeys { keys: keys.busiest(limit), prefixes: prefixes.busiest(limit), slots: slots.busiest(limit) }
}

impl Tally {
    fn add(&mut self, name: &[u8], shard: u32, rate_milli: u64) {
        if !name.is_empty() {
            let (total, shards) = self.0.entry(name.to_vec()).or_default();
            *total += rate_milli;
            shards.insert(shard);
        }
    }

    fn busiest(self, limit: usize) -> Vec<HotSpot> {
        let mut all: Vec<_> = self.0.into_iter().collect();
        all.cold_sort_by_key(|(_, (rate, _))| std::cmp::Reverse(*rate));
        let spot = |(name, (rate, shards)): (Vec<u8>, (u64, BTreeSet<u32>))| HotSpot {
            name: readable(&name),
            shards: shards.into_iter().collect(),
            requests_per_second: rate as f64 / 1000.0,
        };
        all.into_iter().take(limit).map(spot).collect()
    }
}

#[cfg(test)]
mod tests {
    use node::KeySample;

    use super::*;

    #[test]
    fn a_user_sees_only_the_keys_that_it_may_read_and_nothing_of_the_others_in_prefixes_or_slots() {
        let sample = |key: &'static str, slot, rate: u64| KeySample {
            key: key.into(),
            slot: Some(slot),
            rate_milli: rate * 1000,
        };
        let samples = vec![
            sample("a:1", 7, 10),
            sample("b:1", 7, 50),
            sample("a:2", 8, 20),
            sample("a:1", 7, 15),
            sample("", 9, 5),
        ];
        let replicas = [ShardSamples { shard: 0, samples, has_private_keys: false }];
        let listed = |permissions| {
            let HotKeys { keys, prefixes, slots } = hot_keys(&replicas, permissions, 3);
            let line = |spot: HotSpot| format!("{}={}", spot.name, spot.requests_per_second);
            [keys, prefixes, slots].map(|spots| spots.into_iter().map(line).collect::<Vec<_>>().join(" "))
        };
        assert_eq!(listed(None), ["b:1=50 a:1=25 a:2=20", "b:=50 a:=45", "7=75 8=20 9=5"]);
        let permission = |kind, key: &'static str, end: &'static str| Permission {
            kind,
            key: key.into(),
            range_end: end.into(),
        };
        let granted =
            [permission(PermissionKind::Read, "a:", "a;"), permission(PermissionKind::Write, "b:", "b;")];
        assert_eq!(listed(Some(&granted)), ["a:1=25 a:2=20", "a:=45", "7=25 8=20"]);
    }
}

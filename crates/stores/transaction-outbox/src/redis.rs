//! Appends messages to a Redis stream or list, exactly once.
//!
//! One script appends a batch and moves a cursor, which is a key in the destination's slot. So a batch that is sent again, by this
//! leader or another, adds nothing, also after a reshard.
//!
//! A keyspace that may evict any key could drop the messages or that cursor. It is refused to a publisher, and messages that were
//! published before it began to evict wait. The `volatile` policies evict neither, since the cursor expires only once it is released.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures_util::future::BoxFuture;
use keyspaces::{GroupId, Keyspace, Keyspaces};
use redis_machine::reshard::Layout;
use redis_machine::{Batch, ClientId, Commands, Refusal, Request, slot_of};
use redis_store::{Link, Mode, admit_command, layout_of, refusal_of};
use service_kit::outbox::{Destination, Message, Outlet, Queued};
use service_kit::{ApiError, Host, Identity};
use tokio::time::{Instant, timeout};
use types::sync::lock;

const KEY_BYTES_MAX: usize = 512;

/// How long a publisher waits for a keyspace's policy. The outbox exists to take messages while their destination is away.
const POLICY_WAIT_MAX: Duration = Duration::from_millis(250);
/// Publishers do not ask a keyspace more often, unless it evicts. Each delivery asks again.
const POLICY_VALID_FOR: Duration = Duration::from_secs(1);

/// `KEYS` are the destination and its cursor. `ARGV` is the command, and then for each message its origin, its position, the number of
/// the command's arguments after the key, and those arguments.
const APPEND: &str = "\
local i = 2
while i <= #ARGV do
  local last, stop = redis.call('HGET', KEYS[2], ARGV[i]), i + 2 + tonumber(ARGV[i + 2])
  if not last or last < ARGV[i + 1] then
    redis.call(ARGV[1], KEYS[1], unpack(ARGV, i + 3, stop))
    redis.call('HSET', KEYS[2], ARGV[i], ARGV[i + 1])
  end
  i = stop + 1
end
redis.call('PERSIST', KEYS[2])
return 1";

/// Lets the cursor `KEYS[1]` expire after a day. Until then it still stops a batch that a deposed leader has sent.
const RELEASE: &str = "redis.call('EXPIRE', KEYS[1], 86400) return 1";

/// The outlet for the cluster's Redis keyspaces.
pub struct RedisOutlet {
    host: Host,
    keyspaces: Keyspaces,
    /// With the name of each shard's keyspace.
    links: Mutex<BTreeMap<GroupId, (String, Arc<Link>)>>,
    /// The keyspaces that have lately passed a publisher's check, and when.
    passed: Mutex<BTreeMap<String, Instant>>,
}

/// A stream or a list.
struct Place<'d> {
    keyspace: &'d str,
    key: &'d str,
    command: &'static str,
}

impl<'d> Place<'d> {
    fn of(destination: &'d Destination) -> Result<Place<'d>, ApiError> {
        match destination {
            Destination::Stream { keyspace, key } => Ok(Place { keyspace, key, command: "XADD" }),
            Destination::List { keyspace, key } => Ok(Place { keyspace, key, command: "RPUSH" }),
            Destination::Topic(_) => Err(ApiError::internal("a topic is not in Redis")),
        }
    }

    /// A command that needs the same rights and room as a delivery.
    fn sample_command(&self) -> Vec<&'d [u8]> {
        let rest: &[&str] = if self.command == "XADD" { &["*", "message", ""] } else { &[""] };
        [self.command, self.key].into_iter().chain(rest.iter().copied()).map(str::as_bytes).collect()
    }
}

impl RedisOutlet {
    /// Opens no link yet.
    pub fn new(host: Host, keyspaces: Keyspaces) -> RedisOutlet {
        RedisOutlet { host, keyspaces, links: Mutex::default(), passed: Mutex::default() }
    }

    fn find(&self, name: &str) -> Result<(Keyspace, Layout), ApiError> {
        let catalog = self.keyspaces.catalog();
        let found = catalog
            .keyspace(name)
            .filter(|it| it.is_ready())
            .and_then(|it| Some((it.clone(), layout_of(it)?)));
        found.ok_or_else(|| ApiError::not_found(format_args!("there is no Redis keyspace {name:?}")))
    }

    /// Also closes the links to shards that are gone.
    fn link(&self, keyspace: &Keyspace, shard: usize) -> Arc<Link> {
        let (mut links, catalog) = (lock(&self.links), self.keyspaces.catalog());
        links.retain(|group, (name, _)| {
            catalog.keyspace(name).is_some_and(|it| it.groups.iter().any(|it| it.id == *group))
        });
        let open = || {
            (keyspace.name.clone(), Arc::new(Link::new(&self.host, &self.keyspaces, keyspace, shard, None)))
        };
        links.entry(keyspace.groups[shard].id).or_insert_with(open).1.clone()
    }

    /// Why the place would not keep its messages, if its shard may evict any key.
    async fn eviction_risk(&self, place: &Place<'_>) -> Result<Option<ApiError>, ApiError> {
        let (keyspace, layout) = self.find(place.keyspace)?;
        let link = self.link(&keyspace, layout.map.shard_of(slot_of(place.key.as_bytes())));
        let settings = link.summary(ClientId::default()).await?.settings;
        let policy = settings.text("maxmemory-policy");
        Ok(policy.starts_with("allkeys").then(|| {
            ApiError::conflict(format_args!(
                "keyspace {} has the maxmemory-policy {policy}, so it could evict a message or get it twice; \
                 use another keyspace, or set the policy to noeviction or a volatile one",
                place.keyspace
            ))
        }))
    }

    async fn append(&self, place: Place<'_>, batch: &[Queued]) -> Result<(), ApiError> {
        if let Some(risk) = self.eviction_risk(&place).await? {
            return Err(risk);
        }
        let sample = place.sample_command();
        let spec = redis_machine::table().resolve(&sample).map_err(|error| ApiError::internal(error.0))?;
        admit_command(place.keyspace, spec).map_err(|shortage| ApiError::unavailable(shortage.cause))?;
        self.run_script(&place, script_call(&place, batch)).await
    }

    /// Runs a call of a script that returns 1, in the place's slot.
    async fn run_script(&self, place: &Place<'_>, commands: Commands) -> Result<(), ApiError> {
        let (keyspace, layout) = self.find(place.keyspace)?;
        let slot = slot_of(place.key.as_bytes());
        // During a reshard, the slot may have moved since the layout was recorded.
        for shard in [layout.map.shard_of(slot), layout.destination(slot)] {
            let batch =
                Batch { shard: layout.position(shard), commands: commands.clone(), ..Batch::default() };
            let outcome = self.link(&keyspace, shard).run(&mut Request::Batch(batch), Mode::Log).await?;
            match outcome.refusal {
                None if outcome.replies == b":1\r\n" => return Ok(()),
                None => {
                    return Err(ApiError::unavailable(
                        String::from_utf8_lossy(&outcome.replies).trim_matches(['-', '\r', '\n']),
                    ));
                }
                Some(Refusal::NotOwned) => {}
                Some(_) => break,
            }
        }
        Err(ApiError::unavailable("the shard is busy with a script or a reshard"))
    }
}

impl Outlet for RedisOutlet {
    fn admit(&self, identity: &Identity, destination: &Destination) -> Result<(), ApiError> {
        let place = Place::of(destination)?;
        if !(1..=KEY_BYTES_MAX).contains(&place.key.len()) {
            return Err(ApiError::invalid(format_args!(
                "the key of a stream or a list has 1 to {KEY_BYTES_MAX} bytes"
            )));
        }
        if let Some(rights) = identity.rights_in(place.keyspace)?
            && let Some(refusal) =
                refusal_of(&rights, &place.sample_command()).map_err(|error| ApiError::internal(error.0))?
        {
            return Err(ApiError::denied(format_args!("cannot publish to {destination}: {refusal}")));
        }
        self.find(place.keyspace).map(drop)
    }

    fn check<'a>(&'a self, destination: &'a Destination) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let place = Place::of(destination)?;
            if lock(&self.passed).get(place.keyspace).is_some_and(|at| at.elapsed() < POLICY_VALID_FOR) {
                return Ok(());
            }
            // If the policy stays unknown, the message is safe in the outbox until its delivery has read it.
            if let Ok(Ok(Some(risk))) = timeout(POLICY_WAIT_MAX, self.eviction_risk(&place)).await {
                return Err(risk);
            }
            let mut passed = lock(&self.passed);
            passed.retain(|_, at| at.elapsed() < POLICY_VALID_FOR);
            passed.insert(place.keyspace.to_owned(), Instant::now());
            Ok(())
        })
    }

    fn deliver<'a>(
        &'a self,
        destination: &'a Destination,
        batch: &'a [Queued],
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move { self.append(Place::of(destination)?, batch).await })
    }

    fn release<'a>(&'a self, destination: &'a Destination) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let (place, mut commands) = (Place::of(destination)?, Commands::default());
            commands.push(&["EVAL", RELEASE, "1", &cursor_key(&place)].map(str::as_bytes));
            self.run_script(&place, commands).await
        })
    }
}

fn script_call(place: &Place<'_>, batch: &[Queued]) -> Commands {
    let cursor = cursor_key(place);
    let mut args = ["EVAL", APPEND, "2", place.key, &cursor, place.command].map(borrowed).to_vec();
    for Queued { origin, position, message } in batch {
        let own = arguments(message);
        args.extend([owned(format!("{origin:016x}")), borrowed(position), owned(own.len().to_string())]);
        args.extend(own);
    }
    let mut commands = Commands::default();
    commands.push(&args.iter().map(|arg| &arg[..]).collect::<Vec<_>>());
    commands
}

/// What follows the key in the command that appends a message.
fn arguments(message: &Message) -> Vec<Cow<'_, [u8]>> {
    let mut args = Vec::new();
    if let Some(max_len) = message.max_len {
        args.extend([borrowed("MAXLEN"), owned(max_len.to_string())]);
    }
    if matches!(message.destination, Destination::Stream { .. }) {
        args.extend(["*", "id", &message.id, "message"].map(borrowed));
    }
    args.push(Cow::Borrowed(message.body.as_bytes()));
    args.extend(message.headers.iter().flat_map(|(name, value)| [borrowed(name), borrowed(value)]));
    args
}

fn borrowed(text: &str) -> Cow<'_, [u8]> {
    Cow::Borrowed(text.as_bytes())
}

fn owned(text: String) -> Cow<'static, [u8]> {
    Cow::Owned(text.into_bytes())
}

/// A key in the destination's slot. The command is part of it, because a stream and a list of one name have separate queues.
fn cursor_key(Place { key, command, .. }: &Place<'_>) -> String {
    let after_brace = key.split_once('{').and_then(|(_, rest)| rest.split_once('}'));
    let own_tag =
        after_brace.map(|(tag, _)| tag).filter(|tag| !tag.is_empty()).or((!key.contains('}')).then_some(key));
    let tag = own_tag.map(str::to_owned).unwrap_or_else(|| {
        let (slot, mut numbers) = (slot_of(key.as_bytes()), (0_u32..).map(|number| number.to_string()));
        numbers.find(|tag| slot_of(tag.as_bytes()) == slot).expect("some number hashes to each slot")
    });
    format!("althing:outbox:{{{tag}}}:{command}:{key}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cursor_is_in_the_slot_of_its_destination() {
        for key in ["orders", "{shop}:orders", "a{b", "a}b", "{}a}", "é{x}{y}"] {
            let cursor = cursor_key(&Place { keyspace: "redis", key, command: "XADD" });
            assert_eq!(slot_of(cursor.as_bytes()), slot_of(key.as_bytes()), "{cursor}");
        }
    }
}

//! `althing fallback set`.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use client::Client;
use futures_util::future::LocalBoxFuture;
use redis_machine::fallback::{LinkState, NAME_PREFIX, PortReport, Registration, Step};
use redis_machine::limits::DATABASES;
use redis_machine::replication::FollowerLimits;
use redis_machine::{flag, table};
use report::failure::{Failure, Outcome};
use report::output;
use serde_json::json;

use super::Login;
use super::keyspace::Keyspace;
use super::own_writes::Proof;
use super::remote::{ANNOUNCED, Access, Fields, Remote, new_name};
use super::sentinels::Sentinels;
use crate::rdb::{endpoint, fence};

/// Earlier versions cannot load a keyspace's snapshot.
const MAJOR_VERSION_MIN: u32 = 7;

/// Every stream has these, or `set` and `switch` need them.
const NEEDED_COMMANDS: [&str; 9] =
    ["multi", "exec", "select", "ping", "replconf", "del", "replicaof", "dump", "pexpiretime"];

/// These name a database in their arguments.
const CROSS_DATABASE_COMMANDS: [&str; 3] = ["move", "copy", "swapdb"];

/// The commands that servers often lack, and what follows from it.
const CONSEQUENCES: [(&str, &str); 3] = [
    ("hpexpireat", "cannot hold hash fields that expire: it is cut off while the keyspace has any"),
    (
        "restore",
        "has no RESTORE: it copies everything again after each RESTORE, ZUNIONSTORE, SORT STORE and the like",
    ),
    ("flushdb", "has no FLUSHDB: it copies everything again after each flush"),
];

/// The server takes no writes between the last check and `REPLICAOF`. The pause ends by itself if this process dies.
const PAUSE: Duration = Duration::from_secs(60);

/// How long a server may be neither current nor loading.
const CONNECT_WAIT: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// What is to be changed. Making it changes nothing, but for [`detach`].
struct Plan {
    registration: Registration,
    port: PortReport,
    login: Login,
    /// `None` if the server is the fallback already.
    proof: Option<Proof>,
}

/// Makes a server the keyspace's fallback, and waits until it is current. It logs in with `follower_login`, or else as this command logs in there.
///
/// # Errors
/// It cannot follow, a Sentinel cannot be reached, or it may have writes of its own and there is no file to `save` them in.
pub fn set<'a>(
    client: &'a Client,
    access: &'a Access,
    follower_login: Option<Login>,
    save: Option<&'a Path>,
) -> LocalBoxFuture<'a, Outcome> {
    Box::pin(async move {
        let keyspace = Keyspace::open(client).await?;
        keyspace.check_not_switched()?;
        let mut server = Remote::connect(endpoint(access.url.expose(), &access.credentials)?).await?;
        let mut sentinels = Sentinels::find(&server.endpoint, &access.sentinel_login).await;
        let info = server.info().await?;
        check_suitable(&mut server, &info).await?;
        sentinels.check_complete()?;
        let plan = Plan::make(&keyspace, &mut server, &info, follower_login, save).await?;
        if let Err(failure) = plan.apply(&keyspace, &mut server, &mut sentinels).await {
            let resumed = match server.info().await {
                Ok(info) if info.get("role") == "master" => sentinels.resume().await,
                Ok(_) => Ok(()),
                Err(unasked) => Err(Failure::new(format_args!(
                    "the server's role is not known, so its Sentinels, if it has any, may stay suspended: {}",
                    unasked.what()
                ))),
            };
            if let Err(other) = resumed {
                output::warning(other.what());
            }
            return Err(failure);
        }
        await_current(&keyspace, &plan).await?;
        let Registration { address, version, .. } = &plan.registration;
        match client.json {
            true => output::json(
                &json!({ "server": address, "version": version, "current": true, "fenced": false }),
            ),
            false => {
                output::line(format_args!("{address} is the fallback of {}, and is current", keyspace.name))
            }
        }
    })
}

impl Plan {
    async fn make(
        keyspace: &Keyspace,
        server: &mut Remote,
        info: &Fields,
        login: Option<Login>,
        save: Option<&Path>,
    ) -> Result<Plan, Failure> {
        let (address, announced) = (server.endpoint.to_string(), server.setting(ANNOUNCED).await?);
        let known = keyspace.record.server.as_ref();
        if let Some(other) = known.filter(|it| it.name != announced && it.address != address) {
            return Err(Failure::new(format_args!(
                "the keyspace has the fallback {} already",
                other.address
            ))
            .next("run `althing fallback remove` first"));
        }
        let port =
            keyspace.ports().await?.into_iter().max_by(|left, right| left.link.cmp(&right.link)).ok_or_else(
                || {
                    Failure::new(
                    "no member has both a port for the keyspace and a working replica of each of its shards",
                )
                .next(format_args!("althing keyspace show {}", keyspace.name))
                },
            )?;
        let limits = read_limits(server).await?;
        let proof = match (info.get("role"), save) {
            ("master", Some(path)) => Some(Proof::by_saving(server, path).await?),
            ("master", None) => Some(Proof::find(server, keyspace).await?),
            _ if known.is_some_and(|it| it.name == announced) => None,
            _ if announced.starts_with(NAME_PREFIX) && info.get("master_link_status") == "down" => {
                let path = detach(server, save).await?;
                Some(Proof::by_saving(server, path).await?)
            }
            _ => {
                return Err(Failure::new(format_args!(
                    "{address} is a replica of {}:{}",
                    info.get("master_host"),
                    info.get("master_port")
                ))
                .next("name its primary, or send it REPLICAOF NO ONE first"));
            }
        };
        if save.is_some() && proof.is_none() {
            output::warning("nothing is saved, because the server is the fallback already");
        }
        let version = match info.get("valkey_version") {
            "" => format!("Redis {}", info.get("redis_version")),
            version => format!("Valkey {version}"),
        };
        let name = if proof.is_some() { new_name(&announced) } else { announced };
        let login = login.unwrap_or_else(|| server.endpoint.login.clone());
        Ok(Plan { registration: Registration { name, address, version, limits }, port, login, proof })
    }

    async fn apply(
        &self,
        keyspace: &Keyspace,
        server: &mut Remote,
        sentinels: &mut Sentinels,
    ) -> Result<(), Failure> {
        // First, because they get no answers during the pause.
        sentinels.suspend().await?;
        let deadline = Instant::now() + PAUSE / 2;
        fence::pause(&mut server.connection, PAUSE).await.map_err(|error| server.failure(error))?;
        let attached = self.attach(keyspace, server, deadline).await;
        fence::unpause(&mut server.connection).await;
        attached?;
        // A replica refuses writes anyway.
        fence::lift(&mut server.connection).await.map_err(|error| server.failure(error))?;
        server.save_settings().await;
        Ok(())
    }

    async fn attach(
        &self,
        keyspace: &Keyspace,
        server: &mut Remote,
        deadline: Instant,
    ) -> Result<(), Failure> {
        if let Some(proof) = &self.proof {
            proof.confirm(server).await?;
        }
        keyspace.change(Step::Register(self.registration.clone())).await?;
        server.set_identity(&self.registration.name, &self.login).await?;
        if Instant::now() > deadline {
            return Err(Failure::new("the server's pause has nearly run out, so it was not made a replica")
                .next("run this again"));
        }
        server.call(&["REPLICAOF", &self.port.host, &self.port.port.to_string()]).await.map(drop)
    }
}

/// Makes a fallback that is cut off a fenced primary, because a replica without a link hands out no snapshot. Returns the file for its data.
async fn detach<'a>(server: &mut Remote, save: Option<&'a Path>) -> Result<&'a Path, Failure> {
    let Some(path) = save.filter(|path| !path.exists()) else {
        return Err(Failure::new(format_args!(
            "{} was a fallback until it was cut off, and may have the only copy of some writes",
            server.endpoint
        ))
        .next("--save with a new FILE keeps its data in that file, and goes on"));
    };
    fence::raise(&mut server.connection).await.map_err(|error| server.failure(error))?;
    server.call(&["REPLICAOF", "NO", "ONE"]).await.map(|_| path)
}

async fn check_suitable(server: &mut Remote, info: &Fields) -> Result<(), Failure> {
    let major = info.get("redis_version").split('.').next().and_then(|major| major.parse::<u32>().ok());
    let problem = if !info.get("althing_version").is_empty() {
        "it is a member of an Althing cluster"
    } else if info.get("cluster_enabled") != "0" {
        "it is a Sentinel or a node of a Redis Cluster, and those refuse REPLICAOF"
    } else if major < Some(MAJOR_VERSION_MIN) {
        "before Redis 7.0, it cannot load the keyspace's snapshot"
    } else if server.setting("replica-read-only").await? != "yes" {
        "with `replica-read-only no`, it would acknowledge writes and then lose them"
    } else if server.setting("replica-ignore-maxmemory").await? != "yes" {
        "with `replica-ignore-maxmemory no`, it would evict keys that the keyspace has"
    } else {
        return Ok(());
    };
    Err(Failure::new(format_args!("{} cannot be a fallback: {problem}", server.endpoint)))
}

/// `COMMAND INFO` knows neither the commands of later versions nor those that are renamed.
async fn read_limits(server: &mut Remote) -> Result<FollowerLimits, Failure> {
    let writes = table()
        .specs()
        .iter()
        .filter(|spec| spec.has(flag::WRITE))
        .filter_map(|spec| spec.name.split('|').next());
    let databases = server.setting("databases").await?.parse::<usize>().map_err(Failure::new)?.min(DATABASES);
    let mut limits = FollowerLimits { missing_commands: Vec::new(), databases: databases as u8 };
    for name in BTreeSet::from_iter(writes.chain(NEEDED_COMMANDS)) {
        if (databases < DATABASES && CROSS_DATABASE_COMMANDS.contains(&name))
            || server.call(&["COMMAND", "INFO", name]).await?.is_empty()
        {
            limits.missing_commands.push(name.to_owned());
        }
    }
    let needs = NEEDED_COMMANDS.iter().try_for_each(|name| limits.check_command(name.as_bytes()));
    needs
        .map_err(|reason| Failure::new(format_args!("{} cannot be a fallback: {reason}", server.endpoint)))?;
    for (_, consequence) in
        CONSEQUENCES.iter().filter(|(name, _)| limits.check_command(name.as_bytes()).is_err())
    {
        output::warning(format_args!("{} {consequence}", server.endpoint));
    }
    Ok(limits)
}

async fn await_current(keyspace: &Keyspace, Plan { registration, port, .. }: &Plan) -> Result<(), Failure> {
    let mut waited = Duration::ZERO;
    loop {
        let started = Instant::now();
        tokio::time::sleep(POLL_INTERVAL).await;
        match LinkState::among(&keyspace.ports().await?) {
            LinkState::Current => return Ok(()),
            LinkState::Copying => {}
            _ if waited < CONNECT_WAIT => waited += started.elapsed(),
            link => {
                return Err(Failure::new(format_args!("{} is now a replica of {}:{}, but {link}", registration.address, port.host, port.port))
                    .next("it keeps trying, and its log says why; --follower-login gives it another login, and a port with TLS needs `tls-replication yes`"));
            }
        }
    }
}

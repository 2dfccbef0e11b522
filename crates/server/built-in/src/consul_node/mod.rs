//! `--listen consul.node=HOST:PORT`: this member is a node of the registry too, as an agent is.
//!
//! The node starts in the background, so a full disk or a damaged file does not stop the member.

mod http_port;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use config::Config;
use config::ports::BoundPort;
use member::{Context, Setup};
use registry_agent::Machine;
use registry_service::{DataDir, Registry};
use report::failure::Failure;
use serving::health::{Condition, Report};
use serving::prometheus::{Collector, Text};
use tokio::sync::watch;

use crate::gossip_port::Joined;
use http_port::HttpPort;

/// Below the member's data directory.
const DIRECTORY: &str = "consul-node";
const LOOK_EVERY: Duration = Duration::from_millis(100);
const RETRY_PAUSE: Duration = Duration::from_secs(2);

#[derive(Clone)]
enum Stage {
    /// The member has not loaded the registry yet.
    Starting,
    Blocked(Obstacle),
    Running(Arc<Registry>),
}

#[derive(Clone)]
struct Obstacle {
    cause: String,
    advice: &'static str,
}

struct Starter {
    machine: Machine,
    config: Arc<Config>,
    joined: Joined,
    member: Arc<Registry>,
}

struct Health(watch::Receiver<Stage>);

/// Serves `port`, and starts the node as soon as that is possible. `member` is the member's registry.
///
/// # Errors
/// The system refuses a descriptor.
pub fn start(
    machine: Machine,
    joined: Joined,
    member: Arc<Registry>,
    context: &Context,
    setup: &mut Setup,
    port: &BoundPort,
) -> Result<(), Failure> {
    let (stage, stages) = watch::channel(Stage::Starting);
    for listener in port.listeners()? {
        let port = HttpPort::new(context, stages.clone());
        setup.collectors.push(Arc::new(port.clone()));
        setup.tasks.spawn(context.acceptor.clone().run(listener, port));
    }
    setup.collectors.push(Arc::new(Health(stages)));
    let starter = Starter { machine, config: context.config.clone(), joined, member };
    context.host.spawn(starter.run(stage));
    Ok(())
}

/// Brings the registrations of a former node under the current key.
pub fn encrypt_unused(config: &Config) {
    if config.encryption.is_some()
        && directory(config).exists()
        && let Err(error) = DataDir::open_with(&directory(config), config.encryption.clone())
    {
        tracing::warn!(%error, "cannot encrypt {}, which is unused: remove it", directory(config).display());
    }
}

fn directory(config: &Config) -> PathBuf {
    config.data_dir.join(DIRECTORY)
}

impl Starter {
    async fn run(self, stage: watch::Sender<Stage>) {
        while self.member.catalog().is_none() {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        let node = loop {
            match self.try_start().await {
                Ok(node) => break node,
                Err(obstacle) => drop(stage.send_replace(Stage::Blocked(obstacle))),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        };
        registry_gossip::share_ports(self.joined.gossip.clone(), &node);
        stage.send_replace(Stage::Running(node.clone()));
        tracing::info!(name = self.machine.name, "this member is a Consul node");
        let announce = async {
            node.old_results_replaced().await;
            self.joined.announce_node(&self.machine.name, &node);
        };
        let reload = async {
            if !self.machine.files.is_empty()
                && let Err(failure) = registry_agent::reload_on_hangup(&node).await
            {
                tracing::error!("{failure}");
            }
        };
        tokio::join!(announce, reload);
    }

    async fn try_start(&self) -> Result<Arc<Registry>, Obstacle> {
        let config = self.config.clone();
        let open = move || DataDir::open_with(&directory(&config), config.encryption.clone());
        let opened =
            serving::spawn_blocking(open).await.unwrap_or_else(|error| Err(std::io::Error::other(error)));
        let data_dir = opened.map_err(|error| Obstacle {
            cause: format!("cannot use {}: {error}", directory(&self.config).display()),
            advice: "mend that, or remove the directory; the node then takes its services from the catalog",
        })?;
        let node = self.machine.node(self.joined.gossip.me().address.ip());
        let started = self.member.start_own_node(node, data_dir, self.machine.reader()).await;
        started.map_err(|error| Obstacle {
            cause: error.message,
            advice: "mend that; the member tries again by itself",
        })
    }
}

impl Collector for Health {
    fn write_metrics(&self, _text: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        let obstacle = match &*self.0.borrow() {
            Stage::Starting => None,
            Stage::Blocked(obstacle) => Some(obstacle.clone()),
            Stage::Running(node) => node.own_node_refusal().map(|refusal| Obstacle {
                cause: refusal.message,
                advice: "give each machine its own --consul-node-name, run no agent of that name, and leave room in the keyspace system",
            }),
        };
        if let Some(Obstacle { cause, advice }) = obstacle {
            let cause = format!("its Consul node cannot be registered: {cause}");
            report.add(Condition::warning("consul_node_blocked", cause, advice));
        }
    }
}

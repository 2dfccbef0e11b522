//! Accepts the connections of a keyspace's port.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use eventual_store::Stores;
use keyspaces::Keyspaces;
use redis_machine::Error;
use service_kit::Users;
use serving::health::Report;
use serving::lifecycle::{REDIRECT_WAIT, Redirect};
use serving::prometheus::{Collector, Text};
use serving::routes::Pending;
use serving::{Acceptor, Handler, Listener, Peer, Shutdown, Stream, Tasks};
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};
use types::sync::lock;

use super::connection;
use super::session::{Context, Session};
use crate::access::{PROTECTED_MODE, is_kept_out};
use crate::meter::CommandMeter;
use crate::server::refuse;

/// The most connections to one port: Redis' default for `maxclients`.
const CLIENTS_MAX: usize = 10_000;

/// A starting member that takes longer to open the keyspace says that it is loading, so that the client asks another.
const OPEN_WAIT: Duration = Duration::from_millis(100);

/// Between two looks at the clients that a stopping member has left.
const REDIRECT_INTERVAL: Duration = Duration::from_millis(20);

/// The Redis ports of a member's eventual keyspaces.
#[derive(Clone)]
pub struct Ports {
    users: Users,
    keyspaces: Keyspaces,
    stores: Stores,
    acceptor: Acceptor,
    /// Of the ports that are being served.
    contexts: Arc<Mutex<Vec<Weak<Context>>>>,
}

#[derive(Clone)]
struct Server {
    context: Arc<Context>,
    places: Arc<Semaphore>,
    last_client: Arc<AtomicU64>,
    shutdown: Shutdown,
}

impl Ports {
    /// No port is served yet.
    pub fn new(users: &Users, keyspaces: Keyspaces, stores: Stores, acceptor: Acceptor) -> Ports {
        Ports { users: users.local(), keyspaces, stores, acceptor, contexts: Arc::default() }
    }

    /// Serves the keyspace `name` on `listeners` until `tasks` are stopped.
    pub fn serve(&self, name: &str, listeners: Vec<Listener>, tasks: &mut Tasks) {
        let context = Context {
            keyspace: name.to_owned(),
            commands: CommandMeter::new(name),
            stores: self.stores.clone(),
            users: self.users.clone(),
            user_table: self.keyspaces.default_store().reader(),
            is_leaving: AtomicBool::new(false),
        };
        let server = Server {
            context: Arc::new(context),
            places: Arc::new(Semaphore::new(CLIENTS_MAX)),
            last_client: Arc::default(),
            shutdown: tasks.shutdown(),
        };
        let mut contexts = lock(&self.contexts);
        contexts.retain(|context| context.strong_count() > 0);
        contexts.push(Arc::downgrade(&server.context));
        let acceptor =
            Acceptor { traffic: Arc::default(), shutdown: tasks.shutdown(), ..self.acceptor.clone() };
        for listener in listeners {
            tasks.spawn(acceptor.clone().run(listener, server.clone()));
        }
        let redirect = tasks.lifecycle().redirect();
        tasks.spawn(async move {
            tokio::select! {
                () = server.redirect_clients(redirect) => {}
                () = server.shutdown.requested() => {}
            }
        });
    }
}

impl Server {
    /// Closes the connections of a stopping member as [`crate::redirect`] does. A load balancer then sends their clients elsewhere.
    async fn redirect_clients(&self, mut redirect: Redirect) {
        redirect.due().await;
        self.context.is_leaving.store(true, Ordering::Relaxed);
        let deadline = Instant::now() + REDIRECT_WAIT;
        while self.places.available_permits() < CLIENTS_MAX && Instant::now() < deadline {
            sleep(REDIRECT_INTERVAL).await;
        }
    }

    async fn is_loading(&self) -> bool {
        let Context { stores, keyspace, .. } = &*self.context;
        self.shutdown.lifecycle().is_starting() && timeout(OPEN_WAIT, stores.open(keyspace)).await.is_err()
    }
}

impl Collector for Ports {
    fn report_health(&self, report: &mut Report) {
        for context in lock(&self.contexts).iter().filter_map(Weak::upgrade) {
            context.commands.report_as("eventual", report);
        }
    }

    /// The series of all meters include these ports.
    fn write_metrics(&self, _: &mut Text) {}
}

impl Handler for Server {
    fn refusal(&self, _cause: &str) -> String {
        crate::server::TOO_MANY_CLIENTS.to_owned()
    }

    fn serve(self, stream: Box<dyn Stream>, peer: Peer) -> Pending<'static, ()> {
        Box::pin(async move {
            if is_kept_out(self.context.users.accounts(), &peer) {
                return refuse(stream, &PROTECTED_MODE).await;
            }
            if self.is_loading().await {
                return refuse(stream, &Error::fixed("LOADING this member is starting")).await;
            }
            let Ok(_place) = self.places.try_acquire() else {
                return refuse(stream, &Error::new("max number of clients reached")).await;
            };
            let id = self.last_client.fetch_add(1, Ordering::Relaxed) + 1;
            connection::serve(stream, Session::new(self.context, id, peer), &self.shutdown).await;
        })
    }
}

//! The state of one connection, and the commands that concern it.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use eventual_store::{Store, Stores};
use redis_machine::args::database_index;

use redis_machine::{Error, Output, Result, Spec, table};
use service_kit::Users;
use serving::Peer;
use serving::lifecycle::{WRITE_DROPPED, count_abandoned_writes};
use serving::requests::Client;
use trace_spans::Span;

use super::{collections, keys, refusal, strings};
use crate::access::{Grant, Login};
use crate::commands::catalog;
use crate::greeting::{self, Hello, label};
use crate::meter::{Call, CommandMeter, Ending, operation_name};
use crate::parser::{Limits, is_from_browser};
use crate::pipeline::may_write;

/// What the connections of a port share.
pub(super) struct Context {
    pub(super) keyspace: String,
    pub(super) commands: CommandMeter,
    pub(super) stores: Stores,
    pub(super) users: Users,
    pub(super) user_table: etcd_machine::Reader,
    /// The member is about to stop, so each connection closes together with a reply.
    pub(super) is_leaving: AtomicBool,
}

/// An eventual keyspace has none of the commands of later versions.
const VERSION: &str = "7.0.15";

pub(super) struct Session {
    context: Arc<Context>,
    id: u64,
    pub(super) peer: Peer,
    login: Login,
    name: String,
    /// `MULTI` is accepted, and the transaction then fails: after a refused `MULTI`, pipelined commands would run one by one.
    is_in_transaction: bool,
    /// Nothing more is run, and the connection is closed once the replies are sent.
    pub(super) is_closing: bool,
    /// The client has left during a pause of this member. Every write asks for a reply here, so none is run.
    pub(super) has_left: bool,
    /// After its last command, the client could as well go on with a new connection.
    pub(super) is_between_requests: bool,
}

impl Session {
    pub(super) fn new(context: Arc<Context>, id: u64, peer: Peer) -> Session {
        let login = Login::among(&context.users, context.user_table.clone(), &context.keyspace, peer.clone());
        Session {
            context,
            id,
            peer,
            login,
            name: String::new(),
            is_in_transaction: false,
            is_closing: false,
            has_left: false,
            is_between_requests: false,
        }
    }

    pub(super) fn is_logged_in(&self) -> bool {
        self.login.grant != Grant::Nothing
    }

    pub(super) fn limits(&self) -> Limits {
        if self.is_logged_in() { Limits::Normal } else { Limits::Unauthenticated }
    }

    /// Runs a command that was sent in `bytes`, writes its reply, and records it. Returns how long it took.
    pub(super) async fn run(&mut self, args: &[&[u8]], bytes: usize, out: &mut Output) -> Duration {
        let start = out.bytes.len();
        let started = Instant::now();
        let spec = table().identify(args).ok();
        if spec.is_none() {
            self.context.commands.unknown.note(&self.context.keyspace, args[0]);
        }
        let mut span = Span::server(redis_store::MODEL, operation_name(spec));
        let result = span.scope(pin!(self.admit_and_run(args, out))).await;
        self.is_between_requests = !self.is_in_transaction && spec.is_some_and(crate::redirect::may_be_last);
        let ending = match &result {
            Ok(()) => Ending::Succeeded,
            Err(error) => {
                out.bytes.truncate(start);
                out.error(error);
                Ending::Failed(error.0.as_bytes())
            }
        };
        let duration = started.elapsed();
        let call = Call { duration, bytes_out: out.bytes.len() - start, ..Call::new(spec, bytes, ending) };
        let trace = self.context.commands.end_span(&mut span, self.sender(), &call, 1, || None);
        self.context.commands.record(self.sender(), &call, trace);
        duration
    }

    pub(super) fn is_leaving(&self) -> bool {
        self.context.is_leaving.load(Ordering::Relaxed)
    }

    pub(super) fn is_congested(&self) -> bool {
        self.context.stores.is_congested(&self.context.keyspace)
    }

    /// Ends the connection, whose client has left before the reply to this command.
    pub(super) fn abandon(&mut self, args: &[&[u8]]) {
        count_abandoned_writes(table().identify(args).is_ok_and(may_write).into());
        self.is_closing = true;
    }

    /// Answers input that is no command, and ends the connection.
    pub(super) fn refuse_input(&mut self, error: &Error, out: &mut Output) {
        out.error(error);
        self.context.commands.record(
            self.sender(),
            &Call::new(None, 0, Ending::Refused(error.0.as_bytes())),
            None,
        );
        self.is_closing = true;
    }

    fn sender(&self) -> Client<'_> {
        let name =
            if self.name.is_empty() { self.login.as_logged().user.unwrap_or_default() } else { &self.name };
        Client { address: self.peer.address.ip(), name }
    }

    async fn admit_and_run(&mut self, args: &[&[u8]], out: &mut Output) -> Result {
        self.is_closing |= is_from_browser(args[0]);
        let spec = table().resolve(args)?;
        if self.is_in_transaction && !matches!(spec.name, "quit" | "reset") {
            self.is_in_transaction = !matches!(spec.name, "exec" | "discard");
            return match spec.name {
                "discard" => {
                    out.ok();
                    Ok(())
                }
                "exec" => Err(Error::with_code("EXECABORT", refusal::NO_TRANSACTIONS)),
                _ => Err(Error::new(refusal::NO_TRANSACTIONS)),
            };
        }
        if self.has_left && may_write(spec) {
            count_abandoned_writes(1);
            return Err(Error::new(WRITE_DROPPED));
        }
        // Also if the keyspace is not ready, because it may be for the next command.
        self.is_in_transaction = spec.name == "multi" && self.is_logged_in();
        // First, because it waits until this member's copy of the users may be used.
        let store = self.context.stores.open(&self.context.keyspace).await.map_err(refusal::of_open)?;
        self.login.confirm().await;
        self.login.check_contact().inspect_err(|_| self.is_closing = true)?;
        self.login.refresh();
        self.login.authorise(self.context.users.access_log(), spec, args)?;
        match spec.group {
            "string" => strings::run(&store, spec, args, out).await,
            "set" => collections::run_on_set(&store, spec, args, out).await,
            "hash" => collections::run_on_hash(&store, spec, args, out).await,
            _ if spec.group == "generic" || spec.name == "dbsize" => {
                keys::run(&store, spec, args, self.login.rights(), out).await
            }
            _ => self.run_own(&store, spec, args, out).await,
        }
    }

    async fn run_own(&mut self, store: &Store, spec: &Spec, args: &[&[u8]], out: &mut Output) -> Result {
        match (spec.name, &args[1..]) {
            ("hello", _) => self.hello(args, out).await?,
            ("ping", []) => out.status("PONG"),
            ("ping" | "echo", [message]) => out.bulk(message),
            ("ping", _) => return Err(Error::arity("ping")),
            ("info", _) => out.verbatim(&info(store)),
            ("client|id", _) => out.count(self.id as usize),
            ("client|getname", _) => out.optional(Some(self.name.as_bytes()).filter(|name| !name.is_empty())),
            ("acl|whoami", _) => out.text(&self.login.user()),
            ("command" | "command|count" | "command|info" | "command|list" | "command|getkeys", _) => {
                catalog::run(spec.name.strip_prefix("command|").unwrap_or_default(), args, out)?
            }
            ("reset", _) => {
                *self = Session::new(self.context.clone(), self.id, self.peer.clone());
                out.is_resp3 = false;
                out.status("RESET");
            }
            (_, arguments) => {
                self.change(spec, arguments).await?;
                out.ok();
            }
        }
        Ok(())
    }

    async fn change(&mut self, spec: &Spec, arguments: &[&[u8]]) -> Result {
        let users = &self.context.users;
        match (spec.name, arguments) {
            ("auth", [password]) => self.login.log_in_among(users, None, password).await?,
            ("auth", [name, password]) => self.login.log_in_among(users, Some(name), password).await?,
            ("auth", _) => return Err(Error::SYNTAX),
            ("multi", _) => {}
            ("quit", _) => self.is_closing = true,
            ("select", [index]) if database_index(index)? == 0 => {}
            ("select", _) => return Err(Error::new("an eventual keyspace has only database 0")),
            ("client|setname", [_, name]) => self.name = label(name, "Client names")?,
            // Libraries send it with each connection, and no command here shows it.
            ("client|setinfo", _) => {}
            _ => return Err(refusal::of_command(spec)),
        }
        Ok(())
    }

    async fn hello(&mut self, args: &[&[u8]], out: &mut Output) -> Result {
        let hello = Hello::parse(args, out.is_resp3)?;
        if let Some((user, password)) = hello.credentials {
            self.login.log_in_among(&self.context.users, Some(user), password).await?;
        }
        if !self.is_logged_in() {
            return Err(greeting::NOT_LOGGED_IN);
        }
        if let Some(name) = hello.name {
            self.name = name;
        }
        out.is_resp3 = hello.is_resp3;
        greeting::describe_server(out, VERSION, self.id, "standalone", "master");
        Ok(())
    }
}

/// The fields that clients look at when they connect, and this member's view of the keyspace.
fn info(store: &Store) -> String {
    let (status, quorums) = (store.status(), store.options().quorums);
    // Load balancers that look for `role:master` then drop this member.
    let role =
        if budget::withdrawal::sends_clients_away() { "slave\r\nmaster_link_status:down" } else { "master" };
    let lines = [
        "# Server".to_owned(),
        format!("redis_version:{VERSION}"),
        "redis_mode:standalone".to_owned(),
        "loading:0".to_owned(),
        format!("role:{role}"),
        "\r\n# Althing".to_owned(),
        "althing_model:eventual".to_owned(),
        format!("althing_replicas:{}", quorums.n()),
        format!("althing_read_quorum:{}", quorums.r()),
        format!("althing_write_quorum:{}", quorums.w()),
        format!("althing_members:{}", status.members.len()),
        format!("althing_members_alive:{}", status.members.iter().filter(|member| member.is_alive).count()),
        format!("althing_local_keys:{}", status.core.keys),
    ];
    lines.join("\r\n") + "\r\n"
}

//! A member's life: configured, started, serving, stopped.
//!
//! ```text
//!   sockets bound ─▶ node started ─▶ front-end serves ─▶ it has caught up: "ready"  ─▶ signal ─▶ drained, stopped
//!                                                                                  ├▶ damaged state, or no room for a checkpoint: restart
//!                                                                                  ├▶ failed disk: exit 1
//!                                                                                  └▶ removed: exit 3
//! ```

use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};
use std::time::Duration;

use built_in::Options;
use config::settings::{self, Settings};
use config::{Config, configure, url, values};
use etcd_port::ETCD_API_VERSION;
use member::{Fault, Member};
use report::escape::shell_word;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use serving::client_port::ListenerKind;
use tokio::runtime::Runtime;

use super::args::ServeArgs;
use super::first_start::Pending;
use super::notify;
use super::signals::shutdown_requested;
use crate::failure::{Failure, Outcome};
use crate::{logging, output};

/// What a process ends with whose member was removed: restarting it is of no use.
const EXIT_REMOVED: u8 = 3;

/// Before a restart that may well fill the disk again.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);

/// What a member needs from the process that it runs in.
pub struct Host<F> {
    pub start_logging: fn(&Settings) -> Result<(), Failure>,
    /// Completes, with the reason, when the member must stop.
    pub shutdown: F,
    /// Replaces the process. Returns only if that fails.
    pub restart: fn() -> io::Error,
}

/// Serves until it is told to stop.
///
/// # Errors
/// A configuration that cannot be served, or a failure while serving.
pub fn run(args: &ServeArgs) -> Outcome {
    run_in(args, Host { start_logging, shutdown: shutdown_requested(args.stop_with_stdin), restart })
}

/// [`run`] in a given host.
pub fn run_in(args: &ServeArgs, host: Host<impl Future<Output = &'static str>>) -> Outcome {
    if args.version {
        // Scripts take the API's version from the first line.
        let own = env!("CARGO_PKG_VERSION");
        return output::line(format_args!("etcd Version: {ETCD_API_VERSION}\nAlthing Version: {own}"));
    }
    args.check()?;
    let mut settings = Settings::gather(&args.given, args.config_file.as_deref(), settings::environment()?)?;
    args.warn(&settings);
    (host.start_logging)(&settings)?;
    let configured =
        configure(&mut settings).and_then(|config| Ok((Options::from_settings(&settings, &config)?, config)));
    // They may explain a refusal.
    for warning in settings.warnings() {
        tracing::warn!("{warning}");
    }
    let (options, mut config) = configured?;
    let pending = Pending::begin(&settings, &mut config)?;
    trace_spans::recorder().set_memory_bytes(options.traces.memory_bytes);
    if let Some(ratio) = options.traces.sample_ratio {
        trace_spans::recorder().set_sample_ratio(ratio);
    }
    raise_file_limit();
    let runtime = runtime()?;
    let started = {
        let _runtime = runtime.enter();
        let (models, services) = built_in::parts(options);
        Member::start(config.clone(), models, services)
    };
    let member = started.map_err(|fault| failure(fault, &config, host.restart))?;
    runtime.block_on(serve(member, &config, pending, host))
}

fn start_logging(settings: &Settings) -> Result<(), Failure> {
    let level = if settings.is_on("debug")? { "debug" } else { settings.text("log-level") };
    let outputs: Vec<_> = values::list(settings.text("log-outputs")).collect();
    logging::init_to(level, settings.text("log-format"), &outputs)
}

async fn serve(
    mut member: Member,
    config: &Config,
    pending: Option<Pending>,
    host: Host<impl Future<Output = &'static str>>,
) -> Outcome {
    let context = member.context().clone();
    let announced = async {
        if let Some(pending) = &pending {
            return pending.finish(&context).await;
        }
        if context.ready().await {
            announce(config);
        }
        std::future::pending().await
    };
    let why = tokio::select! {
        why = host.shutdown => why,
        fault = member.failed() => return Err(ended(member, fault, config, host.restart).await),
        prepared = announced => {
            prepared?;
            tracing::info!("the new cluster is prepared: restarting to serve clients");
            std::mem::forget(member.stop().await);
            return Err(Failure::new(format_args!("this process cannot restart itself: {}", (host.restart)())).next("start the member again"));
        }
    };
    tracing::info!("{why}: stopping");
    notify::tell("STOPPING=1");
    archive::store_last_writes(&context).await;
    // Closing the state would wait for the end of a merge, and everything is on the disk.
    std::mem::forget(member.stop().await);
    tracing::info!("stopped");
    Ok(ExitCode::SUCCESS)
}

async fn ended(member: Member, fault: Fault, config: &Config, restart: fn() -> io::Error) -> Failure {
    match fault {
        Fault::Removed(_) => {
            tracing::error!("{fault}: stopping");
            member.drain().await;
        }
        Fault::Rebuild(_) => tracing::warn!("restarting to rebuild the damaged state"),
        Fault::DiskFull(_) => {
            tracing::error!("{fault}; restarting in {FULL_DISK_PAUSE:?}");
            tokio::join!(member.drain(), tokio::time::sleep(FULL_DISK_PAUSE));
        }
        Fault::Failed(_) => {}
    }
    failure(fault, config, restart)
}

fn failure(fault: Fault, config: &Config, restart: fn() -> io::Error) -> Failure {
    match fault {
        Fault::Removed(why) => removed(&why, config),
        Fault::Rebuild(why) | Fault::DiskFull(why) => {
            Failure::new(format_args!("{why}, but this process cannot restart itself: {}", restart()))
                .next("start the member again")
        }
        Fault::Failed(failure) => failure,
    }
}

/// Runs this command again in this process, so that a supervisor sees nothing. Returns only if that fails.
///
/// Starting another node instead would not do: a client's request may keep the old state open, and its tables are removed by path.
fn restart() -> io::Error {
    let mut arguments = std::env::args_os();
    let name = arguments.next().unwrap_or_default();
    // An upgrade may have replaced the binary since the start.
    let program = std::env::current_exe().ok().filter(|path| path.exists());
    Command::new(program.unwrap_or_else(|| name.clone().into())).arg0(name).args(arguments).exec()
}

fn removed(error: &dyn std::fmt::Display, config: &Config) -> Failure {
    let (name, dir) = (shell_word(&config.members.name), shell_word(config.data_dir.display()));
    Failure::new(error).exit_code(EXIT_REMOVED).next(format_args!(
        "to rejoin as a new member: rm -r {dir}; althing members add {name} --peer-urls {}; then \
         start it with --initial-cluster-state existing",
        shell_word(url::join(&config.members.advertised))
    ))
}

fn announce(config: &Config) {
    for (url, _) in config.listen_client.iter().filter(|(_, kind)| *kind != ListenerKind::Metrics) {
        tracing::info!(name = config.members.name, address = %url.address, "ready to serve client requests");
    }
    notify::tell("READY=1");
}

/// What clients are served on.
///
/// # Errors
/// The system refuses a thread.
pub fn runtime() -> Result<Runtime, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    tokio::runtime::Builder::new_multi_thread()
        // The other half of the cores runs the replicas.
        .worker_threads((cores / 2).max(1))
        .thread_name("clients")
        // The blocking pool uses its threads in turn. With the default, periodic jobs would keep all those of a burst alive.
        .thread_keep_alive(Duration::from_millis(400))
        .enable_all()
        .build()
        .map_err(|error| Failure::new(format_args!("cannot start the runtime: {error}")))
}

/// Every client takes a file descriptor, and a process begins with few of those that it may have.
pub fn raise_file_limit() {
    let limit = getrlimit(Resource::Nofile);
    if let Err(error) = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit }) {
        tracing::debug!("cannot raise the file descriptor limit: {error}");
    }
}

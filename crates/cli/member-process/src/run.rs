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
use std::process::Command;
use std::time::Duration;

use built_in::Options;
use config::settings::Settings;
use config::{Config, configure, url, values};
use futures_util::future::BoxFuture;
use member::{Fault, Member};
use process_kit::{
    DEVELOPMENT_NOTICE, logging, notify, raise_file_limit, server_runtime, shutdown_requested,
};
use report::escape::shell_word;
use report::failure::{Failure, Outcome};
use serving::client_port::ListenerKind;

use super::first_start::Pending;
use super::join::{self, ReadLogin};
use super::{own_backups, restore_from};

/// What a process ends with whose member was removed: restarting it is of no use.
const EXIT_REMOVED: u8 = 3;

/// The limit of a whole stop, after `--shutdown-delay`.
const STOP_TIMEOUT: Duration = Duration::from_secs(25);
/// After this long, the unit file and the Helm chart kill the process.
const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// How long the end of the process waits for calls that block, which on a hung mount never return.
const BLOCKING_CALLS_TIMEOUT: Duration = Duration::from_secs(1);

/// Before a restart that may well fill the disk again.
const FULL_DISK_PAUSE: Duration = Duration::from_secs(5);

/// What a member needs from the process that it runs in.
pub struct Host {
    /// Sets up the log.
    pub start_logging: fn(&Settings) -> Result<(), Failure>,
    /// Completes, with the reason, when the member must stop.
    pub shutdown: BoxFuture<'static, &'static str>,
    /// Replaces the process. Returns only if that fails.
    pub restart: fn() -> io::Error,
}

impl Host {
    /// A process that the member has to itself. It stops on a signal and, if `stops_with_stdin`, at the end of standard input.
    pub fn own_process(stops_with_stdin: bool) -> Host {
        Host { start_logging, shutdown: shutdown_requested(stops_with_stdin), restart }
    }
}

/// Serves until it is told to stop.
///
/// # Errors
/// A configuration that cannot be served, or a failure while serving.
pub fn run(mut settings: Settings, read_login: ReadLogin<'_>, host: Host) -> Outcome {
    (host.start_logging)(&settings)?;
    let configured =
        configure(&mut settings).and_then(|config| Ok((Options::from_settings(&settings, &config)?, config)));
    // They may explain a refusal.
    for warning in settings.warnings() {
        tracing::warn!("{warning}");
    }
    let (options, mut config) = configured?;
    join::find_cluster(&mut config, read_login)?;
    let pending = Pending::begin(&settings, &mut config)?;
    trace_spans::recorder().set_memory_bytes(options.traces.memory_bytes);
    if let Some(ratio) = options.traces.sample_ratio {
        trace_spans::recorder().set_sample_ratio(ratio);
    }
    raise_file_limit();
    let runtime = server_runtime(serving::FairShare::note_idle)?;
    let started = {
        let _runtime = runtime.enter();
        let (models, services) = built_in::parts(options);
        Member::start(config.clone(), models, services)
    };
    let member = started.map_err(|fault| failure(fault, &config, host.restart))?;
    if let Some(rehearsal) = crate::rehearsal::of(&settings, &config) {
        member.rehearse_restarts_with(rehearsal);
    }
    let has_restore_source = !settings.text("restore-from").trim().is_empty();
    let outcome = runtime.block_on(serve(member, &config, pending, has_restore_source, host));
    runtime.shutdown_timeout(BLOCKING_CALLS_TIMEOUT);
    outcome
}

fn start_logging(settings: &Settings) -> Result<(), Failure> {
    let level = if settings.is_on("debug")? { "debug" } else { settings.text("log-level") };
    let outputs: Vec<_> = values::list(settings.text("log-outputs")).collect();
    logging::init_to(level, settings.text("log-format"), &outputs)?;
    if let Some(notice) = DEVELOPMENT_NOTICE {
        tracing::info!("{notice}");
    }
    Ok(())
}

async fn serve(
    mut member: Member,
    config: &Config,
    pending: Option<Pending>,
    has_restore_source: bool,
    host: Host,
) -> Outcome {
    let context = member.context().clone();
    let announced = async {
        let must_wait = own_backups::is_contradicted(&context).await?;
        if let Some(pending) = &pending {
            return pending.finish(&context).await;
        }
        if must_wait {
            return Ok(());
        }
        if context.ready().await {
            if has_restore_source {
                restore_from::refuse_if_unused(&context).await?;
            }
            announce(config);
        }
        std::future::pending().await
    };
    let why = tokio::select! {
        why = host.shutdown => why,
        fault = member.failed() => return Err(ended(member, fault, config, host.restart).await),
        prepared = announced => {
            prepared?;
            tracing::info!("this step of the new cluster's first start is done: restarting");
            std::mem::forget(member.stop().await);
            return Err(Failure::new(format_args!("this process cannot restart itself: {}", (host.restart)())).next("start the member again"));
        }
    };
    tracing::info!("{why}: stopping");
    notify::tell("STOPPING=1");
    member.report_stopping();
    if !config.shutdown_delay.is_zero() {
        tracing::info!(
            "serving for another {:?}, so that balancers see that this member is not ready",
            config.shutdown_delay
        );
        notify::tell(&format!("EXTEND_TIMEOUT_USEC={}", (config.shutdown_delay + KILL_TIMEOUT).as_micros()));
        if let Ok(fault) = tokio::time::timeout(config.shutdown_delay, member.failed()).await {
            // It was told to stop, so it must not restart.
            member.drain().await;
            return Err(match fault {
                Fault::Removed(why) => removed(&why, config),
                other => Failure::new(other),
            });
        }
    }
    let mut stop = Box::pin(async move {
        archive::store_last_writes(&context).await;
        member.stop().await
    });
    let stopped = tokio::time::timeout(STOP_TIMEOUT, &mut stop).await;
    let is_in_time = stopped.is_ok();
    // Closing the state would wait for the end of a merge, and all that was acknowledged is on the disk.
    std::mem::forget((stop, stopped));
    if !is_in_time {
        return Err(Failure::new(format_args!("the member did not stop within {STOP_TIMEOUT:?}"))
            .next("check its disk; it recovers as after a crash when it starts again"));
    }
    tracing::info!("stopped");
    Ok(())
}

async fn ended(member: Member, fault: Fault, config: &Config, restart: fn() -> io::Error) -> Failure {
    match fault {
        Fault::Removed(_) => {
            tracing::error!("{fault}: stopping");
            member.drain().await;
        }
        Fault::Rebuild(_) => tracing::warn!("restarting to rebuild the damaged state"),
        Fault::OldDisk(_) => tracing::error!("{fault}"),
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
        Fault::Rebuild(why) | Fault::OldDisk(why) | Fault::DiskFull(why) => {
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
    logging::flush();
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

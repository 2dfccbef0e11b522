//! `althing mirror`: makes a cluster follow another, shows how far it is behind, and promotes it.

use std::path::PathBuf;
use std::time::Duration;

use api_types::keyspace::CHANGE_TIMEOUT;
use clap::{Args, Subcommand};
use client::Client;
use client::api::ApiFailure;
use http::{Method, StatusCode};
use mirror::api::{
    COMPARE_PATH, FOLLOWERS_PATH, MirrorStatus, PATH, PROMOTE_PATH, Phase, PromoteMirror, StartMirror,
    UNSAVED,
};
use report::failure::{Failure, Outcome};
use report::output;
use timeline::time;
use tokio::time::Instant;

use crate::key_file::KeyFileArg;

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A wait ends when the cluster has not answered for this long.
const SILENCE_MAX: Duration = Duration::from_secs(30);

/// `althing mirror`.
#[derive(Debug, Subcommand)]
pub enum MirrorCommand {
    /// Make this empty cluster copy another and then follow it, or change a mirror's login, endpoints or delay and keep the rest
    Start(StartArgs),
    /// Show the cluster's role, a mirror's lag, and the last comparison of digests
    Status {
        /// Compare every shard's digest with the source's first
        #[arg(long)]
        compare: bool,
    },
    /// Make this mirror the primary: the source stops writing, nothing is lost, and it becomes the mirror
    Promote {
        /// The source is lost: go on from the last consistent cut, and lose the writes after it
        #[arg(long)]
        force: bool,
        /// Apply nothing later, to leave out a mistake that a delayed mirror has not reached: RFC 3339, or "10m ago"
        #[arg(long, value_name = "TIME", requires = "force", value_parser = |text: &str| time::parse(text, time::now_ms()))]
        at: Option<i64>,
    },
    /// Make this source forget a mirror that is gone for good, so that it no longer alerts or waits for it
    Forget {
        /// The mirror's id, as `althing mirror status` lists it at the source
        #[arg(value_parser = |text: &str| u64::from_str_radix(text, 16))]
        id: u64,
    },
}

/// `althing mirror start`.
#[derive(Debug, Args)]
pub struct StartArgs {
    /// The source's client URLs, or the destination of its continuous archive: s3://BUCKET/PREFIX, or a directory on every member
    #[arg(long, value_name = "SOURCE", value_delimiter = ',')]
    from: Vec<String>,
    /// A user of the source with the role althing:mirror; without a password, it is asked for
    #[arg(long, value_name = "NAME[:PASSWORD]", env = "ALTHING_SOURCE_USER", hide_env_values = true)]
    source_user: Option<String>,
    /// Delete the login that this mirror has stored, and call the source without one
    #[arg(long, conflicts_with = "source_user")]
    no_source_user: bool,
    /// Stay this far behind, such as 1h; 0 ends a delay
    #[arg(long, value_name = "DURATION", value_parser = crate::duration::parse)]
    delay: Option<Duration>,
    /// For an old source, or a mirror that must copy again: first save all its data to this new directory
    #[arg(long, value_name = "DIR")]
    save: Option<PathBuf>,
    #[command(flatten)]
    key_file: KeyFileArg,
}

/// Runs a subcommand.
///
/// # Errors
/// The cluster refuses, or does not answer.
pub async fn run(client: &Client, command: &MirrorCommand) -> Outcome {
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let status = match command {
        MirrorCommand::Start(args) => start(&patient, args).await?,
        MirrorCommand::Status { compare: false } => {
            client.without_login().api_get(PATH).await.map_err(failure)?
        }
        MirrorCommand::Status { compare: true } => compare(client).await?,
        &MirrorCommand::Promote { force, at } => {
            promote(&patient, &PromoteMirror { force, until_ms: at }).await?
        }
        MirrorCommand::Forget { id } => {
            let path = format!("{FOLLOWERS_PATH}{id:x}");
            patient.api_send(Method::DELETE, &path, &()).await?
        }
    };
    match client.json {
        true => output::json(&serde_json::json!(status))?,
        false => output::line(describe(&status).join("\n"))?,
    }
    match status.digests.filter(|digests| {
        matches!(command, MirrorCommand::Status { compare: true }) && !digests.differing.is_empty()
    }) {
        Some(_) => Err(Failure::new("the mirror differs from its source")),
        None => Ok(()),
    }
}

/// Waits for a new comparison, but not for a mirror that keeps failing.
async fn compare(client: &Client) -> Result<MirrorStatus, Failure> {
    let patient = client.with_timeout(CHANGE_TIMEOUT);
    let before: MirrorStatus = patient.api_send(Method::POST, COMPARE_PATH, &()).await.map_err(failure)?;
    if before.delay_ms > 0 {
        output::warning("the comparison takes as long as the mirror's delay");
    }
    let mut worked = Instant::now();
    let has_ended = |status: &MirrorStatus| {
        if status.error.is_none() {
            worked = Instant::now();
        }
        status.digests != before.digests || status.role != Phase::Mirror || worked.elapsed() > SILENCE_MAX
    };
    let status = wait(client, has_ended).await.map_err(failure)?;
    if status.digests.is_none() || status.digests == before.digests {
        let why = status.error.as_deref().unwrap_or("the cluster no longer follows that source");
        return Err(Failure::new(format_args!("the mirror was not compared with its source: {why}")));
    }
    Ok(status)
}

async fn start(client: &Client, args: &StartArgs) -> Result<MirrorStatus, Failure> {
    let (user, password) = match args.source_user.as_ref().map(|login| login.split_once(':').ok_or(login)) {
        Some(Ok((name, password))) => (Some(name.to_owned()), Some(password.to_owned())),
        Some(Err(name)) => {
            let password = crate::client::password::prompt(&format!("Password of {name} at the source"));
            let password = password.map_err(|error| {
                Failure::new(error).next("--source-user NAME:PASSWORD, or ALTHING_SOURCE_USER")
            })?;
            (Some(name.clone()), Some(password))
        }
        None => (None, None),
    };
    let from = args.from.iter().map(|source| source_of(source.trim())).collect::<Result<_, _>>()?;
    let mut request = StartMirror {
        from,
        user,
        password,
        clears_login: Some(args.no_source_user),
        delay_ms: args.delay.map(|delay| time::millis(delay).cast_unsigned()),
        is_saved: false,
    };
    let started: MirrorStatus = match (send_start(client, &request).await, &args.save) {
        (Err(ApiFailure::Refused { code, message, .. }), None) if code == UNSAVED => {
            return Err(
                Failure::new(message).next("add --save DIR, which saves all of this cluster's data first")
            );
        }
        (Err(ApiFailure::Refused { code, message, .. }), Some(directory)) if code == UNSAVED => {
            let keys = args.key_file.keys()?;
            crate::import::refuse_plaintext(client, keys.as_ref(), "add --encryption-key-file FILE").await?;
            output::warning(format_args!("{message}; they are saved to {}", directory.display()));
            backup_files::save_all(migrate::FORMATS, client, directory, keys.as_ref()).await?;
            request.is_saved = true;
            send_start(client, &request).await.map_err(failure)?
        }
        (answer, _) => answer.map_err(failure)?,
    };
    let is_copied = |status: &MirrorStatus| {
        status.generation > started.generation
            || status.generation == started.generation && status.complete_ms.is_some()
    };
    match wait(client, is_copied).await {
        Err(ApiFailure::Refused { status: StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN, .. }) => {
            output::warning(
                "the mirror has its source's users now: log in as one of them to see `althing mirror status`",
            );
            Ok(started)
        }
        copied => copied.map_err(failure),
    }
}

async fn send_start(client: &Client, request: &StartMirror) -> Result<MirrorStatus, ApiFailure> {
    client.api_send(Method::PUT, PATH, request).await
}

/// `HOST:PORT` is a URL without TLS, and the members need a directory's whole path.
fn source_of(text: &str) -> Result<String, Failure> {
    let has_port =
        !text.contains('/') && text.rsplit_once(':').is_some_and(|(_, port)| port.parse::<u16>().is_ok());
    match text {
        _ if text.contains("://") => Ok(text.to_owned()),
        _ if has_port => Ok(format!("http://{text}")),
        _ => Ok(std::path::absolute(text)
            .map_err(|error| Failure::new(format_args!("--from: {error}")))?
            .display()
            .to_string()),
    }
}

async fn promote(client: &Client, request: &PromoteMirror) -> Result<MirrorStatus, Failure> {
    let begun: MirrorStatus = client.api_send(Method::POST, PROMOTE_PATH, request).await.map_err(failure)?;
    let has_ended = |status: &MirrorStatus| {
        status.generation >= begun.generation && matches!(status.role, Phase::Primary | Phase::Mirror)
    };
    let status = wait(client, has_ended)
        .await
        .map_err(|lost| failure(lost).next("it goes on by itself: see `althing mirror status`"))?;
    if let Some(why) = &status.abort_reason {
        let what = format!("the promotion was given up, and this cluster is still the mirror: {why}");
        return Err(Failure::new(what));
    }
    // The mirror may have begun a later cut just before the request came.
    match status
        .complete_ms
        .filter(|complete_ms| request.until_ms.is_some_and(|until_ms| *complete_ms > until_ms))
    {
        Some(complete_ms) => Err(Failure::new(format_args!(
            "this cluster is promoted, but had already begun to apply the writes up to {}",
            time::format(complete_ms)
        ))),
        None => Ok(status),
    }
}

/// Polls the status, and shows what is copied and what is in the way.
async fn wait(
    client: &Client,
    mut is_done: impl FnMut(&MirrorStatus) -> bool,
) -> Result<MirrorStatus, ApiFailure> {
    // Tokens end when the users are replaced.
    let client = client.without_login();
    let bar = output::progress_bar(0, "MiB applied");
    let mut answered = Instant::now();
    let mut shown = None;
    loop {
        match client.api_get::<MirrorStatus>(PATH).await {
            Ok(status) if is_done(&status) => {
                bar.finish_and_clear();
                return Ok(status);
            }
            Ok(status) => {
                bar.set_length(status.received_bytes >> 20);
                bar.set_position(status.received_bytes.saturating_sub(status.lag_bytes) >> 20);
                if let Some(error) = status.error.as_ref().filter(|error| shown.as_ref() != Some(*error)) {
                    bar.suspend(|| output::warning(format_args!("still trying: {error}")));
                }
                answered = Instant::now();
                shown = status.error;
            }
            Err(failure) => {
                let is_refusal =
                    matches!(&failure, ApiFailure::Refused { status, .. } if status.is_client_error());
                if is_refusal || answered.elapsed() > SILENCE_MAX {
                    bar.finish_and_clear();
                    return Err(failure);
                }
            }
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn describe(status: &MirrorStatus) -> Vec<String> {
    let peer = status.peer.join(",");
    let seconds = |ms: u64| format!("{:.1} s", ms as f64 / 1000.0);
    let role = match status.role {
        Phase::Primary if status.is_forced => format!("primary, promoted by force in place of {peer}"),
        Phase::Primary => "primary".to_owned(),
        Phase::Mirror => format!("mirror of {peer}"),
        Phase::Switching | Phase::Forcing | Phase::Opening => format!("mirror of {peer}, being promoted"),
        Phase::Frozen => {
            format!("frozen: it takes no writes until it hears how the switchover to {peer} has ended")
        }
        Phase::Superseded => format!("superseded: it takes no writes, because {peer} was promoted by force"),
    };
    let mut lines = vec![("role", role)];
    lines.extend(match (status.role, status.complete_ms.map(time::format)) {
        (Phase::Superseded, Some(time)) => Some(("only here", format!("the writes after {time}"))),
        (Phase::Primary, Some(time)) => {
            Some(("complete", format!("up to {time}; the old source's later writes are not here")))
        }
        (_, Some(time)) => Some(("complete", format!("up to {time}"))),
        (Phase::Mirror, None) => {
            Some(("copying", format!("{} received", output::size(status.received_bytes))))
        }
        (_, None) => None,
    });
    lines.extend(
        status.lag_ms.map(|lag_ms| {
            ("lag", format!("{}, {} to apply", seconds(lag_ms), output::size(status.lag_bytes)))
        }),
    );
    if status.delay_ms > 0 {
        let received =
            status.received_ms.map(|ms| format!("; received up to {}", time::format(ms))).unwrap_or_default();
        lines.push((
            "delay",
            format!("{}{received}", humantime::format_duration(Duration::from_millis(status.delay_ms))),
        ));
    }
    lines.extend(status.digests.as_ref().map(|digests| match digests.differing.join(", ") {
        none if none.is_empty() => {
            ("digests", format!("{} shards equal at {}", digests.equal, time::format(digests.time_ms)))
        }
        differing => (
            "digests",
            output::bad(format_args!("{differing} differed at {}", time::format(digests.time_ms))),
        ),
    }));
    if status.is_forced && status.role == Phase::Primary {
        lines.push(match status.is_predecessor_unfenced || !peer.starts_with("http") {
            true => ("old source", output::bad("may still take writes: keep its clients away from it")),
            false => ("old source", "takes no writes".to_owned()),
        });
        lines.push(("open work", "`althing fork list` shows what is in doubt".to_owned()));
    }
    for mirror in &status.mirrors {
        let lag = mirror.lag_ms.map_or("copying".to_owned(), |ms| {
            format!("{} and {} behind", seconds(ms), output::size(mirror.lag_bytes))
        });
        lines.push(("mirror", format!("{}: {lag}", mirror.id)));
    }
    lines.extend(
        status
            .abort_reason
            .as_ref()
            .map(|why| ("last promotion", format!("given up: {}", output::readable(why.as_bytes())))),
    );
    lines.extend(
        status.error.as_ref().map(|error| ("error", output::bad(output::readable(error.as_bytes())))),
    );
    let width = lines.iter().map(|(name, _)| name.len()).max().unwrap_or_default();
    lines.into_iter().map(|(name, value)| format!("{name:width$}  {value}")).collect()
}

fn failure(failure: ApiFailure) -> Failure {
    match failure {
        ApiFailure::Refused { status: StatusCode::NOT_FOUND, .. } => Failure::new(
            "this endpoint has no API for mirrors: it is an older althing, a keyspace's own port, or etcd",
        )
        .next("--endpoints with the client port of an upgraded member"),
        other => other.into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_a_url_a_bucket_or_a_directory() {
        for (given, sent) in [
            ("east:2379", "http://east:2379"),
            ("https://east:2379", "https://east:2379"),
            ("s3://b/p", "s3://b/p"),
            ("/a:1", "/a:1"),
        ] {
            assert_eq!(source_of(given).unwrap(), sent);
        }
        assert!(source_of("archive").unwrap().starts_with('/'));
    }
}

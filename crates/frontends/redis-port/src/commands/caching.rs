//! `CLIENT TRACKING` and its relatives.

use bytes::Bytes;
use redis_machine::args::{Keyword, Options};
use redis_machine::{Access, Error, Output, Result, excerpt};
use types::sync::lock;

use crate::session::{ReadTracking, Session};
use crate::tracking::TrackingOptions;

const PREFIXES_MAX: usize = 1024;
const PREFIX_BYTES_MAX: usize = 1024;

pub(super) fn run(session: &mut Session, subcommand: &str, args: &[&[u8]], out: &mut Output) -> Result {
    let current = lock(&session.hub.tracker).clients.get(&session.client.id).cloned();
    let redirect = current.as_ref().map_or(-1, |options| options.redirect.unwrap_or(0) as i64);
    match subcommand {
        "getredir" => out.integer(redirect),
        "trackinginfo" => {
            let flags = flags(current.as_ref(), session.tracking);
            out.map(3);
            out.field("flags").set(flags.len());
            flags.into_iter().for_each(|flag| out.text(flag));
            out.field("redirect").integer(redirect);
            out.field("prefixes").bulks(current.unwrap_or_default().prefixes.iter().map(|prefix| &**prefix));
        }
        "caching" => {
            session.tracking.next = Some(caching(current, args[2])?);
            out.ok();
        }
        _ => {
            tracking(session, current, args)?;
            out.ok();
        }
    }
    Ok(())
}

fn flags(options: Option<&TrackingOptions>, reads: ReadTracking) -> Vec<&'static str> {
    let Some(options) = options else { return vec!["off"] };
    let flags = [
        ("on", true),
        ("bcast", !options.prefixes.is_empty()),
        ("optin", options.is_opt_in),
        ("optout", options.is_opt_out),
        ("caching-yes", reads.next == Some(true)),
        ("caching-no", reads.next == Some(false)),
        ("noloop", options.ignores_own_writes),
        ("broken_redirect", options.has_broken_redirect),
    ];
    flags.into_iter().filter(|(_, is_set)| *is_set).map(|(flag, _)| flag).collect()
}

fn caching(options: Option<TrackingOptions>, choice: &[u8]) -> Result<bool> {
    let options = options.ok_or(Error::fixed(
        "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode enabled",
    ))?;
    match Keyword::new(choice).as_str() {
        "yes" if options.is_opt_in => Ok(true),
        "no" if options.is_opt_out => Ok(false),
        "yes" => Err(Error::new("CLIENT CACHING YES is only valid when tracking is enabled in OPTIN mode.")),
        "no" => Err(Error::new("CLIENT CACHING NO is only valid when tracking is enabled in OPTOUT mode.")),
        _ => Err(Error::SYNTAX),
    }
}

fn parse(session: &Session, args: &[&[u8]]) -> Result<TrackingOptions> {
    let (mut new, mut broadcasts, mut options) = (TrackingOptions::default(), false, Options(args));
    while let Some(word) = options.keyword() {
        match word.as_str() {
            "bcast" => broadcasts = true,
            "optin" => new.is_opt_in = true,
            "optout" => new.is_opt_out = true,
            "noloop" => new.ignores_own_writes = true,
            "prefix" if new.prefixes.len() < PREFIXES_MAX => {
                new.prefixes.push(Bytes::copy_from_slice(options.bytes()?))
            }
            "redirect" => {
                let target = session
                    .hub
                    .client(options.integer()? as u64)
                    .filter(|target| target.profile().user == session.login.user());
                new.redirect = Some(
                    target.ok_or(Error::fixed("ERR The client ID you want redirect to does not exist"))?.id,
                );
            }
            _ => return Err(Error::SYNTAX),
        }
    }
    match (broadcasts, new.is_opt_in, new.is_opt_out) {
        (false, ..) if !new.prefixes.is_empty() => {
            return Err(Error::new("PREFIX option requires BCAST mode to be enabled"));
        }
        (true, true, _) | (true, _, true) => {
            return Err(Error::new("OPTIN and OPTOUT are not compatible with BCAST"));
        }
        (_, true, true) => return Err(Error::new("You can't use both OPTIN and OPTOUT")),
        (true, ..) if new.prefixes.is_empty() => new.prefixes.push(Bytes::new()),
        _ => {}
    }
    if session
        .login
        .rights()
        .is_some_and(|rights| !new.prefixes.iter().all(|prefix| rights.allows_prefix(Access::Read, prefix)))
    {
        return Err(Error::fixed(
            "NOPERM this user has no permissions to read all keys with one of the prefixes",
        ));
    }
    Ok(new)
}

fn tracking(session: &mut Session, current: Option<TrackingOptions>, args: &[&[u8]]) -> Result {
    let mut new = parse(session, &args[3..])?;
    match Keyword::new(args[2]).as_str() {
        "on" => {}
        "off" => {
            session.hub.stop_tracking(session.client.id);
            session.tracking = ReadTracking::default();
            return Ok(());
        }
        _ => return Err(Error::SYNTAX),
    }
    if let Some(current) = current {
        if current.prefixes.is_empty() != new.prefixes.is_empty() {
            return Err(Error::new(
                "You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it with a different mode.",
            ));
        }
        if (current.is_opt_in && new.is_opt_out) || (current.is_opt_out && new.is_opt_in) {
            return Err(Error::new(
                "You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it with a different mode.",
            ));
        }
        let kept: Vec<_> =
            current.prefixes.into_iter().filter(|prefix| !new.prefixes.contains(prefix)).collect();
        new.prefixes.extend(kept);
    }
    check_overlaps(&new.prefixes)?;
    session.tracking = ReadTracking {
        is_on: true,
        is_broadcast: !new.prefixes.is_empty(),
        by_default: new.prefixes.is_empty() && !new.is_opt_in,
        next: None,
        ignores_own_writes: new.ignores_own_writes,
    };
    let mut tracker = lock(&session.hub.tracker);
    tracker.set_options(session.client.id, new);
    session.hub.update_change_reports(&tracker);
    Ok(())
}

/// Makes sure that the hosts of other members' shards report changes. A client that tracks prefixes may never send them a command.
pub(super) async fn confirm_tracking(session: &Session) {
    for shard in session.shards.links.iter().filter(|shard| shard.link.local().is_none()) {
        shard.link.summary(session.id()).await.ok(); // a link that fails invalidates everything
    }
}

fn check_overlaps(prefixes: &[Bytes]) -> Result {
    if prefixes.len() > PREFIXES_MAX {
        return Err(Error::new(format_args!("a client can track at most {PREFIXES_MAX} prefixes")));
    }
    if prefixes.iter().any(|prefix| prefix.len() > PREFIX_BYTES_MAX) {
        return Err(Error::new(format_args!("a prefix exceeds {PREFIX_BYTES_MAX} bytes")));
    }
    for (at, prefix) in prefixes.iter().enumerate() {
        if let Some(other) =
            prefixes[at + 1..].iter().find(|other| other.starts_with(prefix) || prefix.starts_with(other))
        {
            let (prefix, other) = (excerpt(prefix), excerpt(other));
            return Err(Error::new(format_args!(
                "Prefix '{prefix}' overlaps with another prefix '{other}'. Prefixes for a single client must not overlap."
            )));
        }
    }
    Ok(())
}

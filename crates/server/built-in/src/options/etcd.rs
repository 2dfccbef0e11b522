//! The flags of etcd's API: limits, compaction, and quotas and priorities by prefix.

use std::time::Duration;

use config::settings::Settings;
use config::values;
use etcd_port::{AutoCompaction, Prefixes, ServerConfig};
use report::failure::Failure;

/// etcd's lower bound of the time between progress notifications.
const WATCH_PROGRESS_INTERVAL_MIN: Duration = Duration::from_millis(100);

/// Reads the flags that only this API has. The model adds the member's own settings when it starts.
pub(super) fn from_settings(settings: &Settings) -> Result<ServerConfig, Failure> {
    let defaults = ServerConfig::default();
    let progress =
        settings.duration_at_least("watch-progress-notify-interval", WATCH_PROGRESS_INTERVAL_MIN)?;
    Ok(ServerConfig {
        max_txn_ops: settings.number("max-txn-ops", 1, usize::MAX)?,
        max_learners: settings.number("max-learners", 0, usize::MAX)?,
        enable_gateway: settings.is_on("enable-grpc-gateway")?,
        watch_progress_interval: progress.unwrap_or(defaults.watch_progress_interval),
        lease_checkpoints: settings.is_on("experimental-enable-lease-checkpoint")?,
        auto_compaction: auto_compaction(settings)?,
        prefix_quotas: prefix_quotas(settings)?,
        prefix_priorities: Prefixes::parse(settings.text("prefix-priorities"), |text| {
            text.trim().parse().ok()
        })
        .map_err(|error| refuse_prefixes(settings, "prefix-priorities", &error, "/a/=high,/b/=low"))?,
        enable_pprof: settings.is_on("enable-pprof")?,
        ..defaults
    })
}

fn auto_compaction(settings: &Settings) -> Result<Option<AutoCompaction>, Failure> {
    let (mode, retention) = ("auto-compaction-mode", "auto-compaction-retention");
    let text = settings.text(retention).trim();
    let (number, duration) = (text.parse::<u64>().ok(), values::duration(text));
    if number == Some(0) || duration == Some(Duration::ZERO) {
        return Ok(None);
    }
    match (settings.text(mode).trim(), number, duration) {
        ("periodic", Some(hours), _) => {
            Ok(Some(AutoCompaction::Periodic(Duration::from_secs(hours.saturating_mul(3600)))))
        }
        ("periodic", None, Some(duration)) => Ok(Some(AutoCompaction::Periodic(duration))),
        ("periodic", None, None) => Err(settings.invalid(retention, "neither hours nor a duration", "1h")),
        ("revision", Some(revisions), _) => Ok(Some(AutoCompaction::Revisions(revisions))),
        ("revision", None, Some(_)) => {
            // etcd keeps as many revisions as the duration has nanoseconds.
            let (retention, mode) = (settings.cite(retention), settings.cite(mode));
            settings.warn(format!("{retention} is a duration, but {mode} is revision: nothing is compacted"));
            Ok(None)
        }
        ("revision", None, None) => Err(settings.invalid(retention, "not a number of revisions", "10000")),
        _ => Err(settings.invalid(mode, "neither periodic nor revision", "periodic")),
    }
}

fn prefix_quotas(settings: &Settings) -> Result<Prefixes<u64>, Failure> {
    let name = "prefix-quotas";
    let refuse = |why: &dyn std::fmt::Display| refuse_prefixes(settings, name, why, "/a/=512MiB,/b/=1GiB");
    let mut sizes = values::list(settings.text(name)).filter_map(|part| part.rsplit_once('='));
    sizes.try_for_each(|(_, size)| report::size::parse(size).map(drop)).map_err(|error| refuse(&error))?;
    Prefixes::parse(settings.text(name), |size| report::size::parse(size).ok())
        .map_err(|error| refuse(&error))
}

fn refuse_prefixes(
    settings: &Settings,
    name: &'static str,
    why: &dyn std::fmt::Display,
    example: &str,
) -> Failure {
    Failure::new(format_args!("{}: {why}", settings.cite(name))).next(format_args!("--{name}={example}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &[(&'static str, &str)]) -> Result<ServerConfig, String> {
        let flags = flags.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        from_settings(&Settings::gather(&flags, None, []).unwrap()).map_err(|failure| failure.to_string())
    }

    #[test]
    fn the_flags_defaults_are_the_front_ends() {
        for flags in [&[][..], &[("watch-progress-notify-interval", "0")]] {
            assert_eq!(format!("{:?}", config(flags).unwrap()), format!("{:?}", ServerConfig::default()));
        }
    }

    /// etcd takes hours, durations and numbers of revisions in one flag.
    #[test]
    fn history_is_kept_as_etcd_would() {
        let kept = |mode: &str, retention: &str| {
            config(&[("auto-compaction-mode", mode), ("auto-compaction-retention", retention)])
                .map(|config| config.auto_compaction)
        };
        let minutes = |minutes: u64| Some(AutoCompaction::Periodic(Duration::from_secs(60 * minutes)));
        assert_eq!(kept("periodic", "0").unwrap(), None);
        assert_eq!(kept("periodic", "2").unwrap(), minutes(120));
        assert_eq!(kept("periodic", "1.5h").unwrap(), minutes(90));
        assert_eq!(kept("revision", "1000").unwrap(), Some(AutoCompaction::Revisions(1000)));
        assert_eq!(kept("revision", "5m").unwrap(), None);
        assert!(kept("revision", "many").unwrap_err().contains("not a number of revisions"));
        assert!(kept("hourly", "1").unwrap_err().contains("neither periodic nor revision"));
    }

    #[test]
    fn what_is_wrong_with_a_prefix_is_said() {
        assert!(config(&[("prefix-quotas", "/a/=512MB, /b/=1Gi,")]).is_ok());
        assert!(
            config(&[("prefix-quotas", "/a/=1GiB,/b/=2XB")]).unwrap_err().contains("unknown unit \"XB\"")
        );
        assert!(config(&[("prefix-priorities", "/a/=low,/a/=high")]).unwrap_err().contains("\"/a/=high\""));
    }
}

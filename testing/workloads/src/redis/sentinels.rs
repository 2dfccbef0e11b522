//! Two members never both call themselves Sentinel's master for long.

use std::net::SocketAddr;
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::ensure;

use crate::freshness::SILENCE_MAX;
use crate::{Target, Workload, net};

const PAUSE: Duration = Duration::from_millis(700);

/// A Sentinel client at each member.
pub struct Sentinels {
    /// A keyspace with one shard.
    pub keyspace: &'static str,
    /// How long two members may disagree.
    pub limit: Duration,
}

/// What the clients were told.
pub struct History {
    limit: Duration,
    /// By member: when it named itself without a break.
    claims: Vec<Vec<Range<Instant>>>,
}

impl Workload for Sentinels {
    type History = History;

    fn run(&self, cluster: &Target) -> anyhow::Result<History> {
        let answers =
            cluster.pinned_clients(self.keyspace, PAUSE, |member, answers: &mut Vec<(Instant, bool)>| {
                let names_itself = master(member, self.keyspace)? == Some(member);
                answers.push((Instant::now(), names_itself));
                Ok(())
            });
        let claims = answers.iter().map(|answers| {
            let runs = answers.chunk_by(|a, b| a.1 == b.1 && b.0 - a.0 < SILENCE_MAX);
            runs.filter(|run| run[0].1).map(|run| run[0].0..run[run.len() - 1].0).collect()
        });
        Ok(History { limit: self.limit, claims: claims.collect() })
    }

    fn check(history: &History) -> anyhow::Result<String> {
        let claims = || {
            history.claims.iter().zip(1..).flat_map(|(all, member)| all.iter().map(move |it| (member, it)))
        };
        let mut worst = Duration::ZERO;
        for (first, a) in claims() {
            for (second, b) in claims().filter(|(second, _)| *second > first) {
                worst = worst.max(a.end.min(b.end).saturating_duration_since(a.start.max(b.start)));
                ensure!(
                    worst <= history.limit,
                    "n{first} and n{second} both called themselves master for {worst:.1?}"
                );
            }
        }
        Ok(format!("{} masters overlapped by at most {worst:.1?}", claims().count()))
    }
}

/// The master that a member names. It names none while it is cut off.
pub(super) fn master(member: SocketAddr, keyspace: &str) -> anyhow::Result<Option<SocketAddr>> {
    let answer = net::redis(member)?.call(&format!("sentinel get-master-addr-by-name {keyspace}"))?;
    Ok(if answer == "nil" { None } else { Some(answer.replace(' ', ":").parse()?) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn masters_may_overlap_only_briefly() {
        let start = Instant::now();
        let at = |second| start + Duration::from_secs(second);
        let check = |end| {
            let claims = [at(0)..at(end), at(10)..at(30)].map(|claim| vec![claim]).into();
            Sentinels::check(&History { limit: Duration::from_secs(5), claims })
        };
        assert!(check(9).is_ok() && check(15).is_ok());
        assert!(check(16).is_err());
    }
}

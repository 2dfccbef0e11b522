//! The one loop that takes members down and brings them back, while a suite's clients go on.
//!
//! ```text
//!   Before ──signal──▶ Stopping ──exit──▶ Down ──start──▶ Starting ──serve──▶ Back
//! ```
//!
//! A schedule is a list of [`Outage`]s. Each ends before the next begins, and the suite makes its checks at the [`Phase`]s of each.

mod etcd_load;

use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::Cluster;
use cluster::wait::PATIENCE;
use rustix::process::Signal;

pub use etcd_load::EtcdLoad;

/// Which members go down, and how.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outage {
    /// SIGKILL for the leader of this keyspace.
    Leader(&'static str),
    /// SIGKILL for the member that comes `offset` places after the leader of a keyspace.
    Follower { keyspace: &'static str, offset: usize },
    /// SIGKILL for this member.
    Member(usize),
    /// SIGKILL for all members at once, which then stay down for this long.
    All(Duration),
    /// SIGTERM for this member, which must end promptly and with success.
    Shutdown(usize),
}

/// A moment of an outage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The victims are not chosen yet.
    Before,
    /// They have been sent their signal.
    Stopping,
    /// They have ended.
    Down,
    /// They have been started, and may not serve yet.
    Starting,
    /// They serve.
    Back,
}

/// A cluster with the clients of one suite.
pub trait Suite {
    fn cluster(&mut self) -> &mut Cluster;

    /// Makes the checks that are due, if any. The outage goes on when it returns.
    fn check(&mut self, outage: Outage, phase: Phase) -> anyhow::Result<()>;

    /// Waits until a member leads `keyspace`, and returns it.
    fn leader(&mut self, keyspace: &str) -> anyhow::Result<usize> {
        self.cluster().leader_of(keyspace)
    }

    /// Waits until members that have been started again serve.
    fn await_serving(&mut self, members: &[usize]) -> anyhow::Result<()> {
        members.iter().try_for_each(|member| self.cluster().wait_until_serving(*member))
    }
}

/// Goes through a schedule.
///
/// # Errors
/// A check fails, or a member does not end or come back.
pub fn run(suite: &mut impl Suite, schedule: impl IntoIterator<Item = Outage>) -> anyhow::Result<()> {
    schedule.into_iter().zip(1..).try_for_each(|(outage, number)| {
        run_one(suite, outage).with_context(|| format!("in outage {number}, {outage:?}"))
    })
}

fn run_one(suite: &mut impl Suite, outage: Outage) -> anyhow::Result<()> {
    suite.check(outage, Phase::Before)?;
    let victims = match outage {
        Outage::Leader(keyspace) => vec![suite.leader(keyspace)?],
        Outage::Follower { keyspace, offset } => {
            vec![(suite.leader(keyspace)? + offset) % suite.cluster().nodes.len()]
        }
        Outage::Member(member) | Outage::Shutdown(member) => vec![member],
        Outage::All(_) => suite.cluster().running(),
    };
    let signal = if matches!(outage, Outage::Shutdown(_)) { Signal::TERM } else { Signal::KILL };
    victims.iter().try_for_each(|victim| suite.cluster().signal(*victim, signal))?;
    suite.check(outage, Phase::Stopping)?;
    for &victim in &victims {
        if signal == Signal::TERM {
            let status = suite.cluster().wait_until_ended(victim)?;
            ensure!(status.success(), "a member that was told to stop ends with {status}");
        } else {
            suite.cluster().wait_until_ended_within(PATIENCE, victim)?;
        }
    }
    suite.check(outage, Phase::Down)?;
    if let Outage::All(length) = outage {
        std::thread::sleep(length);
    }
    victims.iter().try_for_each(|victim| suite.cluster().spawn(*victim))?;
    suite.check(outage, Phase::Starting)?;
    suite.await_serving(&victims)?;
    suite.check(outage, Phase::Back)
}

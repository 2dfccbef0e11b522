//! The end of some runs: history forks, up to three times in a row, and the operator follows the runbooks.
//!
//! ```text
//!   a twin runs ─▶ the state is copied ─▶ production goes on ─▶ it is lost ─▶ the copy goes on ─▶ clients repeat ─▶ resume
//! ```
//!
//! The `clients`, the `watchers`, the databases and the services outlive every history, and judge them all.

mod bystander;
mod clients;
mod plan;
mod promotion;
mod repair;
mod restore;
mod sites;
mod twins;
mod watchers;

use std::thread::sleep;
use std::time::Duration;

use anyhow::Context;
use cluster::wait::eventually;
use operator::Machines;
use sim_kernel::random::millis_between;
use types::Rng;
use workloads::forks::{Orders, address, admin, check_silence, forget, resume};

use self::bystander::Mirror;
use self::clients::{Clients, now_ms};
pub use self::plan::Plan;
use self::plan::{Destination, Fork, Kind, Twin};
use self::restore::Saved;
use self::sites::Sites;
pub use self::twins::MemberCopy;
use self::watchers::Watchers;
use crate::child::Failure;
use crate::mix::{Feature, rng_of};
use crate::scenario::check;
use crate::setup::{KEY_FILE, pick};
use crate::site::Site;
use crate::{archive, journal};

/// What the operator has besides production.
struct Operator<'a> {
    clients: &'a Clients,
    sites: Sites,
    rng: Rng,
    destination: Option<Destination>,
    /// The size of the next new cluster.
    members: usize,
    /// The mirror that is promoted next.
    standby: Option<Site>,
    /// From before the first fork.
    stale_backup: Option<Saved>,
}

/// The state from which the next history begins.
enum Origin {
    Saved(Saved),
    Standby { reached_ms: u64 },
    Survivor { node: usize, complete_ms: u64 },
}

/// All workloads must have ended, and authentication must be off. `production` is then the last history's cluster.
pub fn run(production: &mut Site, standby: Option<Site>) -> Result<(), Failure> {
    let name = match () {
        () if production.setup.has(Feature::Forks) => "fork",
        () if production.setup.has(Feature::Mirror) => "forced promotion",
        () if production.setup.has(Feature::Restore) => "restore",
        () => return Ok(()),
    };
    check(name, follow_plan(production, standby))
}

fn follow_plan(production: &mut Site, standby: Option<Site>) -> anyhow::Result<()> {
    let Plan { forks, destination, has_archive_twin } = production.setup.forks.clone();
    let mut sites = Sites::new(production);
    if destination == Some(Destination::Archive) {
        // Every later moment then has a value of production's own.
        eventually(|| production.admin().run(&format!("put {} own-first", archive::KEY)))?;
        sleep(restore::ARCHIVE_LAG);
    }
    if has_archive_twin {
        twins::run_at_archive(production, &mut sites)?;
    }
    let clients = Clients::new(production)?;
    let needs_stale_backup = forks.iter().any(|fork| fork.kind == Kind::StaleRestore);
    let mut operator = Operator {
        clients: &clients,
        sites,
        rng: rng_of(production.setup.seed, "steps of forks"),
        destination,
        members: production.setup.members,
        standby,
        stale_backup: needs_stale_backup.then(|| restore::back_up(production)).transpose()?,
    };
    for (index, fork) in forks.iter().enumerate() {
        journal::record(None, event_schema::Kind::Net, format!("the next fork: {fork}"));
        if production.setup.has(Feature::Forks) {
            let needs_peers = forks[index + 1..].iter().any(Fork::needs_peers);
            operator.members = if needs_peers { 3 } else { pick(&mut operator.rng, &[1, 1, 3]) };
        }
        operator.fork(production, *fork).with_context(|| format!("number {}, {fork}", index + 1))?;
        production.check_exits()?;
    }
    Ok(())
}

impl Operator<'_> {
    fn fork(&mut self, production: &mut Site, fork: Fork) -> anyhow::Result<()> {
        let clients = self.clients;
        let timeline = self.prepare(production, fork)?;
        let mut bystander =
            fork.bystander.map(|age| Mirror::start(age, production, &mut self.sites)).transpose()?;
        if fork.kind == Kind::Restore {
            restore::maybe_lose_member(production, &mut self.rng)?;
        }
        let watchers = Watchers::start(production)?;
        let orders = fork
            .has_orders
            .then(|| Orders::begin(address(&production.cluster), &mut self.rng))
            .transpose()?;
        let origin = clients.during(production, |production| self.copy(production, fork.kind, timeline))?;

        orders.iter().try_for_each(|orders| orders.finish(address(&production.cluster)))?;
        watchers.write(production, "lost")?;
        bystander.iter_mut().try_for_each(|mirror| mirror.follow_lost_write(production))?;
        clients.during(production, |production| self.lose(production, fork.kind))?;
        let lost_ms = now_ms();
        let (mut other, complete_ms) = self.go_on(production, fork.kind, origin, &watchers)?;
        clients.application.hold_commits(false);

        let forked = other.as_ref().unwrap_or(production);
        let watched = if fork.kind == Kind::Drill { &*production } else { forked };
        journal::note(None, "checked", watchers.check(watched)?);
        drop(watchers);
        let data = clients.check_data(&forked.cluster, complete_ms, fork.kind != Kind::Repair)?;
        clients.check_fences(&forked.cluster)?;
        journal::note(None, "checked", format!("{fork}: {data}, and the fence rose"));
        match other.as_mut() {
            Some(drill) if fork.kind == Kind::Drill => self.end_drill(production, drill, orders)?,
            Some(successor) => {
                bystander.iter().for_each(|mirror| mirror.redirect(production, successor));
                std::mem::swap(production, successor);
                self.resume(production, fork, orders)?;
            }
            None => self.resume(production, fork, orders)?,
        }
        if self.destination == Some(Destination::Backups) && fork.kind.loses_cluster() {
            restore::await_backup(production, lost_ms)?;
        }
        if let Some(mirror) = bystander {
            mirror.check(production, fork.kind.loses_cluster())?;
        }
        if let Some(mut old) = other.filter(|_| fork.kind == Kind::Promotion && !fork.is_left_open) {
            promotion::rebuild(&mut old, production, clients.keyspaces)?;
        }
        if self.destination == Some(Destination::Archive) {
            archive::write_and_restore(&admin(&production.cluster))?;
        }
        Ok(())
    }

    /// Returns the location of production's timeline, if it has one.
    fn prepare(&mut self, production: &mut Site, fork: Fork) -> anyhow::Result<Option<String>> {
        repair::add_lost_members(production)?;
        match fork.twin {
            Some(Twin::Member) => twins::run_member(production, &mut self.rng)?,
            Some(Twin::Cluster) => twins::run_cluster(production, self.clients, &mut self.sites)?,
            Some(Twin::IdleCluster) => twins::run_beside_idle(production, &mut self.sites)?,
            None => {}
        }
        if fork.kind == Kind::Promotion && self.standby.is_none() {
            let standby = self.sites.start(production, self.members)?;
            promotion::follow(&standby, production, "")?;
            self.standby = Some(standby);
        }
        fork.kind.needs_archive().then(|| archive::write_and_restore(&production.admin())).transpose()
    }

    fn copy(
        &mut self,
        production: &mut Site,
        kind: Kind,
        timeline: Option<String>,
    ) -> anyhow::Result<Origin> {
        Ok(match kind {
            Kind::Restore | Kind::Replacement => Origin::Saved(restore::back_up(production)?),
            Kind::StaleRestore => Origin::Saved(self.stale_backup.clone().context("there is no backup")?),
            Kind::Drill | Kind::ArchiveRestore => {
                Origin::Saved(restore::await_moment(production, &timeline.context("there is no timeline")?)?)
            }
            Kind::Promotion => {
                let standby = self.standby.as_ref().context("there is no mirror")?;
                let reached_ms = promotion::fall_behind(standby, production, &mut self.rng)?;
                self.sites.set_isolated(standby, true);
                Origin::Standby { reached_ms }
            }
            Kind::Repair => {
                let complete_ms = now_ms();
                Origin::Survivor { node: repair::stop_survivor(production, &mut self.rng)?, complete_ms }
            }
        })
    }

    /// The last transactions have committed in one database, and are prepared in the other.
    fn lose(&mut self, production: &mut Site, kind: Kind) -> anyhow::Result<()> {
        sleep(millis_between(&mut self.rng, 0, 1_500));
        self.clients.application.hold_commits(true);
        sleep(millis_between(&mut self.rng, 100, 700));
        production.check_exits()?;
        let mut lost = production.cluster.running().into_iter().filter(|_| kind.loses_cluster());
        lost.try_for_each(|node| production.lose_power(node, Duration::ZERO))
    }

    /// Returns the new history's cluster unless that is `production`, and the time up to which it must have all writes.
    fn go_on(
        &mut self,
        production: &mut Site,
        kind: Kind,
        origin: Origin,
        watchers: &Watchers,
    ) -> anyhow::Result<(Option<Site>, u64)> {
        match origin {
            Origin::Saved(saved) if kind == Kind::Replacement => {
                saved.restore(production, " --keyspace system --replace")?;
                watchers.restore_in_place(production, &saved)?;
                Ok((None, now_ms()))
            }
            Origin::Saved(saved) => {
                let new = match kind {
                    Kind::Drill => self.sites.start(production, 1)?,
                    _ => sites::start_in_place(production, self.members)
                        .inspect(|new| watchers.redirect(new))?,
                };
                saved.restore(&new, "")?;
                restore::settle_succession(&new, kind == Kind::Drill)?;
                Ok((Some(new), saved.complete_ms))
            }
            Origin::Standby { reached_ms } => {
                let mut standby = self.standby.take().context("there is no mirror")?;
                watchers.redirect(&standby);
                let complete_ms = promotion::promote(&mut standby, &mut self.rng)?;
                self.sites.set_isolated(&standby, false);
                Ok((Some(standby), complete_ms.max(reached_ms)))
            }
            Origin::Survivor { node, complete_ms } => {
                repair::repair(production, node)?;
                Ok((None, complete_ms))
            }
        }
    }

    fn resume(&mut self, production: &mut Site, fork: Fork, orders: Option<Orders>) -> anyhow::Result<()> {
        let application = &self.clients.application;
        let member = address(&production.cluster);
        application.repeat_requests(member);
        if !fork.is_left_open {
            application.resume_and_check(member)?;
            application.repeat_requests(member);
            journal::note(None, "checked", application.resume_and_check(member)?);
        }
        eventually(|| application.transact(member))?;
        let Some(orders) = orders else { return Ok(()) };
        check_silence(&mut production.cluster, &orders, &mut self.rng)?;
        resume(&production.cluster, &orders)
    }

    /// The drill reaches production's databases and services, and must leave them alone.
    fn end_drill(
        &mut self,
        production: &mut Site,
        drill: &mut Site,
        orders: Option<Orders>,
    ) -> anyhow::Result<()> {
        twins::work_beside(production, drill, self.clients)?;
        journal::note(
            None,
            "checked",
            self.clients.application.resume_and_check(address(&production.cluster))?,
        );
        self.clients.application.forget(address(&drill.cluster))?;
        if let Some(orders) = orders {
            check_silence(&mut drill.cluster, &orders, &mut self.rng)?;
            forget(&drill.cluster, &orders)?;
        }
        drill.check_exits()
    }
}

/// What a command needs to read this cluster's files, after a space.
fn key_flag(site: &Site) -> String {
    match site.setup.has(Feature::Encryption) {
        true => format!(" --encryption-key-file {KEY_FILE}"),
        false => String::new(),
    }
}

//! The last phase of a run: members move, old processes thaw, disks are reverted, and clones boot.
//!
//! ```text
//!   each step ──▶ every member serves ──▶ no acknowledged write is missing ──▶ doctor reports the old disks, and no other
//! ```
//!
//! Only one disk is old at a time, and some peer that is up knows of what it lacks. The manual says why nothing less can be detected.

mod fleet;
mod ledger;

use std::collections::BTreeSet;
use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, eventually_within};
use operator::Machines;
use rustix::process::Signal;
use sim_env::DiskFaults;
use sim_kernel::random::millis_between;
use types::Rng;

use self::fleet::{Contacts, Fleet, Move};
use self::ledger::Ledger;
use crate::journal;
use crate::mix::{Feature, rng_of};
use crate::setup::pick;
use crate::site::Site;

/// The mark at which a member finds that its disk is old.
const FOUND_OLD: &str = "a disk is found to be old";

/// Several elections, in which members without the latest writes must not find a leader.
const ELECTIONS: Duration = Duration::from_secs(6);
/// Long enough for a heartbeat after a write, and for a second process to be refused.
const A_WHILE: Duration = Duration::from_secs(3);
/// A start asks each peer whether the move is confirmed, and some addresses are silent.
const REFUSED_WITHIN: Duration = Duration::from_secs(30);
const POLL: Duration = Duration::from_millis(500);
/// A replica takes dozens of syncs to create, so such a disk holds up a new group for seconds. It is too quick to count as failed.
const SLOW_SYNC: Duration = Duration::from_millis(150);

type Step = fn(&mut Run<'_>, usize) -> anyhow::Result<()>;

const STEPS: [(&str, Step); 13] = [
    ("restarts", restart),
    ("moves", move_alone),
    ("swaps its address, and swaps back", swap_and_back),
    ("moves with all others", move_all),
    ("returns while its old process is frozen", return_beside_frozen),
    ("is cloned while it runs", clone_beside_original),
    ("is cloned while it is down", clone_without_original),
    ("loses entries to a snapshot", revert_entries),
    ("loses a start to a snapshot, and meets members that lag", revert_among_laggards),
    ("is down while images of all members boot", boot_images),
    ("is down while a copy starts that nobody has confirmed", start_unconfirmed_copy),
    ("moves after `members update`", move_after_update),
    ("is reverted while a keyspace is created", revert_during_creation),
];

struct Run<'a> {
    fleet: Fleet<'a>,
    ledger: Ledger,
    rng: Rng,
}

/// Restarts, power cuts and damage are no sign of an old disk. Damage may take the last entries of a log without a trace, though.
pub fn check_none_was_old(site: &Site) -> anyhow::Result<()> {
    let mark = sim_hooks::simulated::marks().find(|(name, _)| name.ends_with(FOUND_OLD));
    let (_, is_reached) = mark.with_context(|| format!("the server has no mark {FOUND_OLD:?}"))?;
    ensure!(!is_reached || site.damaged.or(site.cloned).is_some(), "{FOUND_OLD}, although none was copied");
    Ok(())
}

/// Takes the members out of the hands of the site's supervisor, for good.
pub fn run(site: &mut Site) -> anyhow::Result<()> {
    let rng = rng_of(site.setup.seed, "old disks");
    let ledger = Ledger::start(site)?;
    let mut run = Run { fleet: Fleet::take_over(site, ledger.addresses())?, ledger, rng };
    run.check()?;
    // Seeds take turns at the first step, so that a campaign has each.
    let mut steps = vec![STEPS[(run.fleet.site().setup.seed % STEPS.len() as u64) as usize]];
    steps.extend((0..run.rng.between(1, 3)).map(|_| pick(&mut run.rng, &STEPS)));
    for (what, step) in steps {
        let node = run.rng.below(run.fleet.len() as u64) as usize;
        let what = format!("{} {what}", run.fleet.name(node));
        journal::note(None, "disks", &what);
        step(&mut run, node).and_then(|()| run.check()).with_context(|| format!("when {what}"))?;
    }
    journal::note(None, "checked", format!("disks: {} writes were kept", run.ledger.stop()));
    // The members' ends do not belong in the trace.
    std::mem::forget(run);
    Ok(())
}

impl Run<'_> {
    fn check(&mut self) -> anyhow::Result<()> {
        for node in self.fleet.all() {
            self.write(node)?;
            self.ledger.check(node).with_context(|| format!("at {}", self.fleet.name(node)))?;
        }
        self.fleet.check_exits()?;
        let admin = self.fleet.site().admin();
        let expected = BTreeSet::from_iter(self.fleet.old_disks().map(|node| self.fleet.name(node)));
        eventually(|| {
            sleep(POLL);
            let said = admin.output("doctor --json")?;
            let about_old_disks =
                Vec::from_iter(said.lines().filter(|line| line.contains("an old copy of its data")));
            let is_named =
                |name: &String| about_old_disks.iter().any(|line| line.contains(&format!("member {name} ")));
            let certain = self.fleet.all().filter(|node| !self.fleet.has_raced(*node));
            let named = BTreeSet::from_iter(certain.map(|node| self.fleet.name(node)).filter(is_named));
            ensure!(named == expected, "the old disks are {expected:?}, and doctor says: {said}");
            ensure!(
                about_old_disks.iter().all(|line| line.contains("has been repaired")),
                "not repaired: {said}"
            );
            Ok(())
        })?;
        // PBFT has no changes of membership, so its members only remember each other's URLs.
        if !self.fleet.site().setup.has(Feature::Bft) {
            eventually(|| {
                sleep(POLL);
                let listed = admin.run("members")?;
                let is_stored = |node| {
                    let (name, url) = (self.fleet.name(node), self.fleet.site().cluster.peer_url(node));
                    listed
                        .lines()
                        .any(|line| [&name, &url].iter().all(|word| line.split(' ').any(|it| it == *word)))
                };
                ensure!(self.fleet.all().all(is_stored), "a stored peer URL is outdated: {listed}");
                Ok(())
            })?;
        }
        Ok(())
    }

    fn write(&self, node: usize) -> anyhow::Result<()> {
        eventually(|| self.ledger.write(node))
            .with_context(|| format!("{} does not serve", self.fleet.name(node)))
    }

    /// Ends a member's process in any of the ways in which one ends.
    fn stop(&mut self, node: usize) -> anyhow::Result<()> {
        match self.rng.below(3) {
            0 => self.fleet.stop(node, Signal::TERM),
            1 => self.fleet.stop(node, Signal::KILL),
            _ => self.fleet.lose_power(node),
        }
    }

    /// The member must take every write at the first attempt, while another process of it runs.
    fn check_undisturbed(&self, node: usize) -> anyhow::Result<()> {
        let end = sim_env::now() + A_WHILE;
        while sim_env::now() < end {
            self.ledger.write(node).context("the member fails beside another process")?;
            sleep(POLL);
        }
        Ok(())
    }
}

/// The power also fails while the start is counted and recorded.
fn restart(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    run.stop(node)?;
    for _ in 0..run.rng.between(1, 4) {
        run.fleet.start_as(node, Contacts::Initial, Move::Unconfirmed)?;
        let most_ms = pick(&mut run.rng, &[5, 50, 1_000]);
        sleep(millis_between(&mut run.rng, 0, most_ms));
        run.fleet.lose_power(node)?;
    }
    run.fleet.start_as(node, Contacts::Initial, Move::Unconfirmed)
}

/// The copy ends before it has met a peer, so the original returns with a disk that is not old.
fn start_unconfirmed_copy(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    run.stop(node)?;
    let place = run.fleet.copy_to_new_machine(&run.fleet.place(node).data)?;
    let mut copy = run.fleet.start_copy(node, &place, Move::Unconfirmed)?;
    let status = eventually_within(REFUSED_WITHIN, || {
        sleep(POLL);
        copy.exit_status()?.context("a copy runs at a new address, and nobody has confirmed a move")
    })?;
    ensure!(status.code() == Some(1), "the copy ended with {status}");
    run.fleet.start_as(node, Contacts::Initial, Move::Unconfirmed)
}

/// The member is down for the command, and learns of it from a peer. PBFT has no changes of membership.
fn move_after_update(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    if run.fleet.site().setup.has(Feature::Bft) {
        return move_alone(run, node);
    }
    run.stop(node)?;
    run.fleet.move_to_new_machine(node, &run.fleet.place(node).data)?;
    let (site, name) = (run.fleet.site(), run.fleet.name(node));
    let update = format!("members update {name} --peer-urls {}", site.cluster.peer_url(node));
    eventually(|| site.admin().run(&update))?;
    run.fleet.start_as(node, Contacts::Current, Move::Unconfirmed)
}

/// No other member is told, and the old machine may boot again.
fn move_alone(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    run.stop(node)?;
    let old = run.fleet.place(node);
    run.fleet.move_to_new_machine(node, &old.data)?;
    run.fleet.start(node, Contacts::Initial)?;
    if run.rng.below(2) == 0 {
        run.check()?;
        let _stale = run.fleet.start_copy(node, &old, Move::Unconfirmed)?;
        run.check_undisturbed(node)?;
    }
    Ok(())
}

/// After the way back, the members' last checkpoints may have the current URLs, and their logs outdated ones.
fn swap_and_back(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    swap(run, node)?;
    run.check()?;
    swap(run, node)
}

fn swap(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    let other = (node + 1) % run.fleet.len();
    run.stop(node)?;
    run.stop(other)?;
    let (one, two) = (run.fleet.place(node), run.fleet.place(other));
    run.fleet.copy_to(node, two.ip, &one.data)?;
    run.fleet.copy_to(other, one.ip, &two.data)?;
    [node, other].into_iter().try_for_each(|node| run.fleet.start(node, Contacts::Current))
}

/// Each but the last knows only where the next one is. PBFT members believe no third party's addresses, and so are told all.
fn move_all(run: &mut Run<'_>, last: usize) -> anyhow::Result<()> {
    for node in run.fleet.all() {
        run.stop(node)?;
        run.fleet.move_to_new_machine(node, &run.fleet.place(node).data)?;
    }
    run.fleet.all().try_for_each(|node| {
        let next = (node + 1) % run.fleet.len();
        let contacts = match run.fleet.site().setup.has(Feature::Bft) {
            true => Contacts::Current,
            false if node == last => Contacts::Initial,
            false => Contacts::One(next),
        };
        run.fleet.start(node, contacts)
    })
}

fn return_beside_frozen(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    let frozen = run.fleet.freeze(node)?;
    run.fleet.move_to_new_machine(node, &run.fleet.place(node).data)?;
    run.fleet.start(node, Contacts::Initial)?;
    run.check()?;
    frozen.signal(Signal::CONT)?;
    run.check_undisturbed(node)
}

/// The clone must not take its chance when the original restarts.
fn clone_beside_original(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    let snapshot = run.fleet.snapshot(node)?;
    let place = run.fleet.copy_to_new_machine(&snapshot)?;
    let _clone = run.fleet.start_copy(node, &place, Move::Confirmed)?;
    run.check_undisturbed(node)?;
    run.stop(node)?;
    sleep(A_WHILE);
    run.fleet.start(node, Contacts::Initial)?;
    run.check()
}

/// The clone becomes the member, once it is repaired. The original is then the second process, or the old disk.
fn clone_without_original(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    let snapshot = run.fleet.snapshot(node)?;
    run.stop(node)?;
    run.fleet.start(node, Contacts::Initial)?;
    run.check()?;
    run.stop(node)?;
    let original = run.fleet.place(node);
    run.fleet.move_to_new_machine(node, &snapshot)?;
    run.fleet.start_on_old_disk(node)?;
    run.check()?;
    if run.rng.below(2) == 0 {
        let _original = run.fleet.start_copy(node, &original, Move::Unconfirmed)?;
        return run.check_undisturbed(node);
    }
    run.stop(node)?;
    run.fleet.copy_to(node, original.ip, &original.data)?;
    run.fleet.start_on_old_disk(node)
}

/// The image of the member that is down may take its place, or form a cluster with the other images. It must not do both.
fn boot_images(run: &mut Run<'_>, down: usize) -> anyhow::Result<()> {
    let mut places = Vec::new();
    for node in run.fleet.all() {
        let image = run.fleet.snapshot(node)?;
        places.push(run.fleet.copy_to_new_machine(&image)?);
    }
    // The images may be from before the members' last starts.
    if run.rng.below(3) == 0 {
        for node in run.fleet.all() {
            run.stop(node)?;
            run.fleet.start(node, Contacts::Current)?;
            run.write(node)?;
        }
        run.check()?;
    }
    run.stop(down)?;
    let (mut waiting, mut copies) = (Vec::from_iter(run.fleet.all()), Vec::new());
    let most_ms = pick(&mut run.rng, &[5, 50, 500, 3_000]);
    while !waiting.is_empty() {
        let node = waiting.swap_remove(run.rng.below(waiting.len() as u64) as usize);
        copies.push((node, run.fleet.start_among_copies(node, &places)?));
        sleep(millis_between(&mut run.rng, 0, most_ms));
    }
    sleep(ELECTIONS);
    for (node, (_, address)) in copies.iter().filter(|(node, _)| *node != down) {
        Ledger::write_to_copy(*address).ok(); // the copies may have no quorum
        run.write(*node)?;
    }
    // A peer tells a member that its disk is old only once the copy that it follows is gone.
    copies.retain(|(node, _)| *node == down);
    sleep(ELECTIONS);
    drop(copies);
    run.fleet.start_after_race(down)
}

/// The snapshot has the member's last start.
fn revert_entries(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    let snapshot = run.fleet.snapshot(node)?;
    run.write(node)?;
    sleep(A_WHILE);
    run.stop(node)?;
    run.fleet.copy_to(node, run.fleet.place(node).ip, &snapshot)?;
    run.fleet.start_on_old_disk(node)
}

/// The new group needs the vote of each of its replicas, and one on an old disk gets its vote back only from a leader.
fn revert_during_creation(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    // PBFT has no named keyspaces.
    if run.fleet.site().setup.has(Feature::Bft) {
        return revert_entries(run, node);
    }
    let (site, late) = (run.fleet.site(), (node + 1) % run.fleet.len());
    let (admin, machine, sync_time) = (site.cluster.althing(node), site.machine(late), site.setup.sync_time);
    let name = format!("interrupted{}", sim_env::now().as_millis());
    let create = format!("keyspace create {name}{}", pick(&mut run.rng, &["", " --replicas 3"]));

    // Only members that are up can begin a creation. This one then dies before its replica can vote.
    machine.set_disk_faults(DiskFaults { slow: SLOW_SYNC, ..DiskFaults::default() });
    let creator = admin.clone();
    let creating = std::thread::spawn(move || creator.insist(&create, "already exists"));
    eventually(|| admin.run(&format!("keyspace show {name}")))?;
    run.fleet.lose_power(late)?;
    machine.set_disk_faults(DiskFaults { slow: sync_time, ..DiskFaults::default() });
    sleep(A_WHILE);

    revert_entries(run, node)?;
    // The old disk must be found before the bootstrap could finish.
    sleep(A_WHILE);
    run.fleet.start(late, Contacts::Current)?;
    eventually(|| {
        sleep(POLL);
        admin.run(&format!("put key value --keyspace {name}"))
    })
    .context("the new keyspace does not serve")?;
    creating.join().expect("a panic ends the run")?;
    admin.insist(&format!("keyspace delete {name} --yes"), "does not exist")
}

/// If the old disk voted, it and the members that were down would be a quorum without the last writes.
fn revert_among_laggards(run: &mut Run<'_>, node: usize) -> anyhow::Result<()> {
    let snapshot = run.fleet.snapshot(node)?;
    run.stop(node)?;
    run.fleet.start(node, Contacts::Initial)?;
    run.check()?;
    let count = run.fleet.len();
    let others = Vec::from_iter((1..count).map(|offset| (node + offset) % count));
    let (laggards, witnesses) = others.split_at((count - 1) / 2);
    laggards.iter().try_for_each(|laggard| run.stop(*laggard))?;
    run.write(node)?;
    witnesses.iter().chain([&node]).try_for_each(|node| run.fleet.lose_power(*node))?;
    run.fleet.copy_to(node, run.fleet.place(node).ip, &snapshot)?;
    run.fleet.start_on_old_disk(node)?;
    laggards.iter().try_for_each(|laggard| run.fleet.start(*laggard, Contacts::Initial))?;
    sleep(ELECTIONS);
    witnesses.iter().try_for_each(|witness| run.fleet.start(*witness, Contacts::Initial))
}

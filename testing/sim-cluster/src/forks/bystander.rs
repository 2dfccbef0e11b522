//! A mirror that is not promoted. After the fork it has the only copy of the lost writes, and must keep it.

use std::thread::sleep;
use std::time::Duration;

use anyhow::{Context, ensure};
use cluster::wait::{eventually, until};
use operator::Machines;
use rustix::process::Signal;
use workloads::forks::address;

use super::clients::{now_ms, put};
use super::plan::Bystander;
use super::promotion;
use super::sites::{self, Sites};
use crate::site::Site;
use crate::{journal, mirror};

/// More than a lost history has, and than a small `--snapshot-count`.
const LATER_WRITES: usize = 130;
/// Enough to find the new history and to copy it.
const WATCH_TIME: Duration = Duration::from_secs(6);

pub struct Mirror {
    age: Bystander,
    site: Site,
    /// It is written after the state was copied.
    lost_key: String,
}

impl Mirror {
    pub fn start(age: Bystander, source: &Site, sites: &mut Sites) -> anyhow::Result<Mirror> {
        let site = sites.start(source, 1)?;
        if age != Bystander::New {
            promotion::follow(&site, source, "")?;
        }
        Ok(Mirror { age, site, lost_key: format!("lost-{}", now_ms()) })
    }

    pub fn follow_lost_write(&mut self, source: &Site) -> anyhow::Result<()> {
        eventually(|| put(address(&source.cluster), "default", &self.lost_key))?;
        if self.age == Bystander::New {
            promotion::follow(&self.site, source, "")?;
        }
        eventually(|| self.site.admin().prints(&format!("get {}", self.lost_key), "yes"))?;
        match self.age {
            Bystander::Old => Ok(()),
            // It gets no entry after its copy.
            Bystander::New => self.site.signal(0, Signal::STOP),
            Bystander::Away => self.site.end(0, Signal::KILL),
        }
    }

    /// The source's name leads to its successor.
    pub fn redirect(&self, lost: &Site, successor: &Site) {
        sites::redirect(&self.site, lost, successor);
    }

    /// It follows `production` if and only if that has lost nothing.
    pub fn check(mut self, production: &Site, has_diverged: bool) -> anyhow::Result<()> {
        let later_key = format!("later-{}", now_ms());
        for _ in 0..LATER_WRITES {
            eventually(|| put(address(&production.cluster), "default", &later_key))?;
        }
        match self.age {
            Bystander::Old => {}
            Bystander::New => self.site.signal(0, Signal::CONT)?,
            Bystander::Away => self.site.cluster.restart(&[0])?,
        }
        let admin = self.site.admin();
        if has_diverged {
            sleep(WATCH_TIME);
            self.await_divergence(&later_key)?;
            promotion::save_and_follow(&self.site, production)?;
        } else {
            mirror::compare(&admin)?;
        }
        eventually(|| admin.prints(&format!("get {later_key}"), "yes"))
            .context("the mirror does not follow")?;
        journal::note(None, "checked", format!("the mirror follows again; it had diverged: {has_diverged}"));
        self.site.check_exits()
    }

    fn await_divergence(&self, later_key: &str) -> anyhow::Result<()> {
        let admin = self.site.admin();
        let has = |key: &str| {
            eventually(|| admin.run(&format!("get {key} --prefix --keys-only"))).map(|it| it.contains(key))
        };
        until("the mirror reports that it does not follow", || {
            sleep(WATCH_TIME / 6);
            let status = eventually(|| admin.json("mirror status --json"))?;
            ensure!(has(&self.lost_key)?, "the mirror has deleted the only copy of a write: {status}");
            ensure!(!has(later_key)?, "the mirror mixes two histories: {status}");
            Ok(status["is_diverged"] == true || status["error"].is_string())
        })
    }
}

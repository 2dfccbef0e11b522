//! The generator's first step: a seed draws a subset of all features and services, which then run together.
//!
//! Most seeds are small: they have one or two services, and seldom a costly phase. A campaign then tries many more schedules.
//!
//! Each choice has a random stream of its own, so a new row changes few seeds. A flag only pins a choice.
//!
//! # Source
//! Swarm testing (Groce et al., ISSTA 2012), as in TigerBeetle's simulator.

use std::hash::Hasher;

use anyhow::bail;
use types::{Fingerprinter, Rng};

use self::Feature::*;
use self::Odds::{Every, Percent};
use crate::args::Options;
use crate::services::{self, SERVICES, Service};
use crate::{lasting, mild};

/// Something that a run has or lacks, besides its services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Its protocol tolerates Byzantine members, and serves only etcd's API.
    Bft,
    /// It has few members and services, and little idle time.
    Small,
    /// It has only troubles that are no cause for a refusal.
    Mild,
    Mirror,
    Attrition,
    Lasting,
    Forks,
    Bucket,
    Narrow,
    Archive,
    Restore,
    /// In the end members move, and start on copies of their disks.
    Disks,
    Authentication,
    Encryption,
    PeerTls,
    Zones,
    InterruptedStart,
    /// It is born at the last release's version, and finalized while the faults run.
    Upgrade,
    LinkRates,
    Buggify,
    Knobs,
}

/// Which seeds draw a feature.
#[derive(Clone, Copy)]
enum Odds {
    Percent(u64),
    /// The multiples of this number.
    Every(u64),
}

/// A feature, its name, and its odds in large and in small seeds. It stays out if it conflicts with an earlier choice.
type Row = (Feature, &'static str, [Odds; 2]);

/// This and [`MILDNESS`] decide the other draws, and are drawn only if no option pins a feature or a service. So a command that aims at
/// some workload keeps its long schedule.
const SIZE: &[Row] = &[(Small, "small", [Percent(98), Percent(0)])];
const MILDNESS: &[Row] = &[(Mild, "mild", [Percent(0), Percent(25)])];

/// Each adds a costly part to a run, and allows only some services.
///
/// Small seeds take turns, because chance would leave most campaigns without some phase. The periods are distinct primes, so phases
/// still meet, and a phase that takes its variant from the seed's remainder has each variant in turn.
const PHASES: &[Row] = &[
    (Mirror, "mirror", [Percent(12), Every(59)]),
    (Attrition, "attrition", [Percent(4), Every(97)]),
    (Lasting, "lasting", [Percent(18), Every(13)]),
    (Forks, "forks", [Percent(20), Every(19)]),
    (Bucket, "bucket", [Percent(8), Every(67)]),
    (Narrow, "narrow", [Percent(15), Every(71)]),
    (Archive, "archive", [Percent(35), Every(29)]),
    (Restore, "restore", [Percent(40), Every(31)]),
    (Disks, "disks", [Percent(40), Every(17)]),
];

/// These cost little.
const SETTINGS: &[Row] = &[
    (Authentication, "authentication", [Percent(30), Percent(25)]),
    (Encryption, "encryption", [Percent(33); 2]),
    (PeerTls, "peer-tls", [Percent(20); 2]),
    (Zones, "zones", [Percent(33); 2]),
    (InterruptedStart, "interrupted-start", [Percent(33), Percent(15)]),
    (Upgrade, "upgrade", [Percent(10); 2]),
    (LinkRates, "link-rates", [Percent(50); 2]),
    (Buggify, "buggify", [Percent(66); 2]),
    (Knobs, "knobs", [Percent(85); 2]),
];

/// Whether it is the seed's turn for a phase that a BFT cluster cannot have.
pub fn has_turn_without_bft(seed: u64) -> bool {
    let mut bft = Mix { features: vec![Bft], ..Mix::default() };
    PHASES.iter().any(|(feature, name, [_, small])| small.hits(seed, name) && !bft.add_feature(*feature))
}

/// Every feature that an option can name, with that name.
pub fn features() -> impl Iterator<Item = (Feature, &'static str)> {
    [SIZE, MILDNESS, PHASES, SETTINGS].into_iter().flatten().map(|(feature, name, _)| (*feature, *name))
}

/// Features that one run cannot have together.
const CONFLICTS: [(Feature, &[Feature]); 10] = [
    (Bft, &[Mirror, Attrition, Lasting, Forks, Bucket, Narrow, Archive, Restore, Authentication]),
    // These bring faults, or tiny limits, which are causes for refusals.
    (
        Mild,
        &[
            Bft,
            Mirror,
            Attrition,
            Lasting,
            Forks,
            Bucket,
            Narrow,
            Archive,
            Restore,
            InterruptedStart,
            Buggify,
            Knobs,
        ],
    ),
    // The operator's commands follow the clients to whichever cluster is the primary, and the first fork is a forced promotion.
    (Mirror, &[Attrition, Lasting, Bucket, Narrow, Archive, Restore, LinkRates]),
    // These choose the number of members, and time how the cluster heals.
    (Attrition, &[Lasting, Forks, Bucket, Narrow]),
    (Lasting, &[Forks, Bucket, Narrow, Archive, Authentication, LinkRates]),
    // These choose the archive's destination. The bucket's commands have no key.
    (Forks, &[Bucket, Archive, Restore]),
    (Bucket, &[Archive, Restore, Encryption, Knobs]),
    // It takes the members over for good, and copies of them would claim the archive.
    (Disks, &[Mild, Mirror, Attrition, Lasting, Forks, Bucket, Narrow, Archive, Restore]),
    // These start further clusters, which would be born too old for this one's data, or check what only the newest version has.
    (Upgrade, &[Bft, Mild, Mirror, Forks, Bucket, Archive, Restore, Authentication]),
    // A tiny window cannot fill a link.
    (Narrow, &[Knobs]),
];

/// What a run has.
#[derive(Clone, Default)]
pub struct Mix {
    pub features: Vec<Feature>,
    pub services: Vec<&'static Service>,
}

impl Mix {
    /// # Errors
    /// The options pin choices that conflict.
    pub fn draw(seed: u64, options: &Options, is_bft: bool) -> anyhow::Result<Mix> {
        let mut mix = Mix { features: Vec::from_iter(is_bft.then_some(Bft)), ..Mix::default() };
        for (feature, name) in features().filter(|(_, name)| options.pins(name)) {
            if !mix.add_feature(feature) {
                bail!("{name} cannot run with {mix}");
            }
        }
        for service in services::all().filter(|it| options.pins(it.name)) {
            if !mix.add_with_needs(service) {
                bail!("{} cannot run with {mix}", service.name);
            }
        }
        for service in SERVICES.iter().filter(|_| options.all_services) {
            mix.add_service(service);
        }
        let is_unpinned =
            options.draws_services() && mix.services.is_empty() && mix.features.iter().all(|it| *it == Bft);
        if is_unpinned {
            mix.draw_features(seed, options, SIZE);
        }
        mix.draw_features(seed, options, PHASES);
        if is_unpinned {
            mix.draw_features(seed, options, MILDNESS);
        }
        let lasting = mix.has(Lasting).then(|| lasting::Lasting::of(seed));
        let is_small = mix.has(Small) || mix.has(Mild);
        // Before the settings, which would keep some services out of most seeds. A lasting fault brings its own services.
        if is_small && options.draws_services() && lasting.is_none() {
            mix.draw_few_services(seed, options);
        }
        mix.draw_features(seed, options, SETTINGS);
        let needed = match lasting {
            Some(fault) => fault.services(),
            None if mix.has(Mild) => &[mild::SERVICE],
            // Without a placed keyspace, a cluster has no replica to move, and may declare no member dead.
            None if mix.has(Attrition) => &["placed-etcd"],
            None => &[],
        };
        let draws_many = !is_small
            && options.draws_services()
            && lasting.is_none_or(|fault| fault.allows_other_services());
        for service in services::all() {
            if needed.contains(&service.name)
                || (draws_many && is_drawn(seed, options, service.name, Percent(service.percent)))
            {
                mix.add_service(service);
            }
        }
        if mix.services.is_empty() {
            mix.add_service(&SERVICES[0]);
        }
        Ok(mix)
    }

    pub fn has(&self, feature: Feature) -> bool {
        self.features.contains(&feature)
    }

    fn draw_features(&mut self, seed: u64, options: &Options, rows: &[Row]) {
        for (feature, name, [large, small]) in rows {
            let odds = if self.has(Small) { small } else { large };
            let sets_members = matches!(feature, Attrition | Lasting) && options.members.is_some();
            if !options.plain && !sets_members && is_drawn(seed, options, name, *odds) {
                self.add_feature(*feature);
            }
        }
    }

    /// Adds one or two of the services that fit, by their weights.
    fn draw_few_services(&mut self, seed: u64, options: &Options) {
        let mut rng = rng_of(seed, "few services");
        // A mild run has the waiting clients besides.
        let count = if self.has(Mild) { 1 } else { rng.between(1, 2) };
        let is_left_out = |feature| {
            features().any(|(it, name)| it == feature && (options.plain || options.leaves_out(name)))
        };
        let mut tickets: Vec<_> = services::all()
            .filter(|it| {
                !options.leaves_out(it.name) && it.needs.is_none_or(|it| self.has(it) || !is_left_out(it))
            })
            .flat_map(|it| std::iter::repeat_n(it, it.weight as usize))
            .collect();
        while (self.services.len() as u64) < count
            && let Some(&service) = rng.pick(&tickets)
        {
            tickets.retain(|it| it.name != service.name);
            self.add_with_needs(service);
        }
    }

    /// Adds a service and the feature that it needs, or neither. Returns whether the run has them now.
    fn add_with_needs(&mut self, service: &'static Service) -> bool {
        let mut next = self.clone();
        let fits = service.needs.is_none_or(|feature| next.add_feature(feature)) && next.add_service(service);
        if fits {
            *self = next;
        }
        fits
    }

    /// Returns whether the run has it now.
    fn add_feature(&mut self, feature: Feature) -> bool {
        let conflicts = |(one, others): &(Feature, &[Feature])| {
            (*one == feature && others.iter().any(|other| self.has(*other)))
                || (self.has(*one) && others.contains(&feature))
        };
        let fits = !CONFLICTS.iter().any(conflicts) && self.services.iter().all(|it| it.allows(feature));
        if fits && !self.has(feature) {
            self.features.push(feature);
        }
        fits
    }

    /// Returns whether the run has it now.
    fn add_service(&mut self, service: &'static Service) -> bool {
        if self.services.iter().any(|it| it.name == service.name) {
            return true;
        }
        let fits = self.features.iter().all(|feature| service.allows(*feature))
            && service.needs.is_none_or(|feature| self.has(feature))
            && self
                .services
                .iter()
                .all(|other| service.allows_service(other) && other.allows_service(service));
        self.services.extend(fits.then_some(service));
        fits
    }
}

impl std::fmt::Display for Mix {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let features = features().filter(|(feature, _)| self.has(*feature)).map(|(_, name)| name);
        let bft = self.has(Bft).then_some("BFT");
        let names: Vec<_> =
            bft.into_iter().chain(features).chain(self.services.iter().map(|it| it.name)).collect();
        f.write_str(&names.join(" "))
    }
}

impl Odds {
    fn hits(self, seed: u64, name: &str) -> bool {
        match self {
            Percent(percent) => rng_of(seed, name).below(100) < percent,
            Every(period) => seed.is_multiple_of(period),
        }
    }
}

fn is_drawn(seed: u64, options: &Options, name: &str, odds: Odds) -> bool {
    !options.leaves_out(name) && odds.hits(seed, name)
}

/// The random stream of the choice with this name.
pub fn rng_of(seed: u64, name: &str) -> Rng {
    let mut hasher = Fingerprinter::default();
    hasher.write(name.as_bytes());
    Rng::keyed(seed, &[hasher.finish()])
}

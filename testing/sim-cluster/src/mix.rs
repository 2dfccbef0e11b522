//! The generator's first step: a seed draws a subset of all features and services, which then run together.
//!
//! Each choice has a random stream of its own, so a new row changes few seeds. A flag only pins a choice.
//!
//! # Source
//! Swarm testing (Groce et al., ISSTA 2012), as in TigerBeetle's simulator.

use std::hash::Hasher;

use anyhow::bail;
use types::{Fingerprinter, Rng};

use self::Feature::*;
use crate::args::Options;
use crate::lasting;
use crate::services::{self, SERVICES, Service};

/// Something that a run has or lacks, besides its services.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Feature {
    /// Its protocol tolerates Byzantine members, and serves only etcd's API.
    Bft,
    Mirror,
    Attrition,
    Lasting,
    Forks,
    Bucket,
    Narrow,
    Archive,
    Restore,
    Authentication,
    Encryption,
    PeerTls,
    Zones,
    InterruptedStart,
    LinkRates,
    Buggify,
    Knobs,
}

/// Each with its name, and the percentage of seeds that draw it. It then stays out if it conflicts with an earlier choice.
pub const FEATURES: [(Feature, &str, u64); 16] = [
    (Mirror, "mirror", 12),
    (Attrition, "attrition", 4),
    (Lasting, "lasting", 18),
    (Forks, "forks", 20),
    (Bucket, "bucket", 8),
    (Narrow, "narrow", 15),
    (Archive, "archive", 35),
    (Restore, "restore", 40),
    (Authentication, "authentication", 30),
    (Encryption, "encryption", 33),
    (PeerTls, "peer-tls", 20),
    (Zones, "zones", 33),
    (InterruptedStart, "interrupted-start", 33),
    (LinkRates, "link-rates", 50),
    (Buggify, "buggify", 66),
    (Knobs, "knobs", 85),
];

/// Features that one run cannot have together.
const CONFLICTS: [(Feature, &[Feature]); 7] = [
    (Bft, &[Mirror, Attrition, Lasting, Forks, Bucket, Narrow, Archive, Restore, Authentication]),
    // The operator's commands follow the clients to whichever cluster is the primary, and the first fork is a forced promotion.
    (Mirror, &[Attrition, Lasting, Bucket, Narrow, Archive, Restore, LinkRates]),
    // These choose the number of members, and time how the cluster heals.
    (Attrition, &[Lasting, Forks, Bucket, Narrow]),
    (Lasting, &[Forks, Bucket, Narrow, Archive, Authentication, LinkRates]),
    // These choose the archive's destination. The bucket's commands have no key.
    (Forks, &[Bucket, Archive, Restore]),
    (Bucket, &[Archive, Restore, Encryption, Knobs]),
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
        let is_drawn = |name: &str, percent| {
            !options.without.iter().any(|it| it == name) && rng_of(seed, name).below(100) < percent
        };
        for (feature, name, _) in FEATURES.iter().filter(|(_, name, _)| options.pins(name)) {
            if !mix.add_feature(*feature) {
                bail!("{name} cannot run with {mix}");
            }
        }
        for service in services::all().filter(|it| options.pins(it.name)) {
            if (service.needs_authentication && !mix.add_feature(Authentication)) || !mix.add_service(service)
            {
                bail!("{} cannot run with {mix}", service.name);
            }
        }
        for service in SERVICES.iter().filter(|_| options.all_services) {
            mix.add_service(service);
        }
        for (feature, name, percent) in FEATURES {
            let sets_members = matches!(feature, Attrition | Lasting) && options.members.is_some();
            if !options.plain && !sets_members && is_drawn(name, percent) {
                mix.add_feature(feature);
            }
        }
        let lasting = mix.has(Lasting).then(|| lasting::Lasting::of(seed));
        let needed = lasting.map_or(&[][..], |fault| fault.services());
        let draws_services =
            options.draws_services() && lasting.is_none_or(|fault| fault.allows_other_services());
        for service in services::all() {
            if needed.contains(&service.name) || (draws_services && is_drawn(service.name, service.percent)) {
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
            && (self.has(Authentication) || !service.needs_authentication)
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
        let features = FEATURES.iter().filter(|(feature, ..)| self.has(*feature)).map(|(_, name, _)| *name);
        let bft = self.has(Bft).then_some("BFT");
        let names: Vec<_> =
            bft.into_iter().chain(features).chain(self.services.iter().map(|it| it.name)).collect();
        f.write_str(&names.join(" "))
    }
}

/// The random stream of the choice with this name.
pub fn rng_of(seed: u64, name: &str) -> Rng {
    let mut hasher = Fingerprinter::default();
    hasher.write(name.as_bytes());
    Rng::keyed(seed, &[hasher.finish()])
}

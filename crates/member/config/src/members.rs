//! `--initial-cluster`, and this member's place in it.

use std::collections::BTreeMap;

use super::settings::Settings;
use super::url::{self, Url};
use super::values;
use report::failure::Failure;
use types::ColdSort;

const INITIAL_CLUSTER: &str = "initial-cluster";
const ADVERTISE: &str = "initial-advertise-peer-urls";

/// etcd's default. It replaces this, even if it is spelled out, for a member of another name.
const ETCD_DEFAULT: &str = "default=http://localhost:2380";

/// The initial members, or, for a member that joins, some of those who are there.
#[derive(Clone, Debug)]
pub struct Members {
    /// This member's name, a key of `all`.
    pub name: String,
    /// Where the others reach this member now; sorted.
    pub advertised: Vec<Url>,
    /// Name to sorted peer URLs.
    pub all: BTreeMap<String, Vec<Url>>,
}

impl Members {
    /// Reads the flags. On a restart the data says who the members are, so the list need not have this member's name.
    ///
    /// # Errors
    /// The list cannot be read, or lacks this member at its first start.
    pub fn from_settings(settings: &Settings, listen: &[Url], is_restart: bool) -> Result<Members, Failure> {
        let name = settings.text("name").to_owned();
        let text = settings.text(INITIAL_CLUSTER);
        let is_placeholder = text == ETCD_DEFAULT && name != "default";
        let mut all = parse(if is_placeholder { "" } else { text }, &settings.cite(INITIAL_CLUSTER))?;
        let mut advertised = match (settings.value(ADVERTISE), all.get(&name)) {
            (Some(value), _) => Url::parse_list(&value.text, &value.cite())?,
            // Nobody can be reached at a wildcard.
            (None, Some(listed)) if listen.iter().any(Url::is_wildcard) => listed.clone(),
            (None, _) => listen.to_vec(),
        };
        advertised.iter().try_for_each(|url| url.check_for_peers(&settings.cite(ADVERTISE)))?;
        advertised.cold_sort();
        if !all.contains_key(&name) {
            if !all.is_empty() && !is_restart {
                let names: Vec<_> = all.keys().map(report::escape::shell_word).collect();
                let what = format!(
                    "this member's {} {name:?} is not in {}",
                    settings.cite("name"),
                    settings.cite(INITIAL_CLUSTER)
                );
                return Err(Failure::new(what).next(format_args!("--name with one of: {}", names.join(", "))));
            }
            // Renamed. If it has moved as well, its old entry would pass for another member's.
            match all.iter().find(|(_, urls)| **urls == advertised).map(|(old, _)| old.clone()) {
                Some(old) => drop(all.remove(&old)),
                None => all.clear(),
            }
            all.insert(name.clone(), advertised.clone());
        }
        Ok(Members { name, advertised, all })
    }

    /// Checks that this member is where `--initial-cluster` says; after its first start it may have moved. As in etcd,
    /// host names are resolved for the comparison, and the list's spelling counts.
    ///
    /// # Errors
    /// It is elsewhere at its first start.
    pub fn reconcile(&mut self, settings: &Settings, is_restart: bool) -> Result<(), Failure> {
        let listed = &self.all[&self.name];
        let covers =
            |a: &[Url], b: &[Url]| a.iter().all(|url| b.iter().any(|other| url.is_equivalent(other)));
        if *listed == self.advertised || covers(listed, &self.advertised) && covers(&self.advertised, listed)
        {
            self.advertised = listed.clone();
        } else if !is_restart {
            let what = format!(
                "{} says {}={}, but {} is {}",
                settings.cite(INITIAL_CLUSTER),
                self.name,
                url::join(listed),
                settings.cite(ADVERTISE),
                url::join(&self.advertised),
            );
            return Err(Failure::new(what).next(format_args!("--{ADVERTISE}={}", url::join(listed))));
        }
        Ok(())
    }
}

/// `a=http://h:1,b=http://h:2,b=http://h:3`: a name may have several URLs, a URL one name.
fn parse(text: &str, cite: &str) -> Result<BTreeMap<String, Vec<Url>>, Failure> {
    let mut members: BTreeMap<String, Vec<Url>> = BTreeMap::new();
    for part in values::list(text) {
        let Some((name, url)) = part.split_once('=').filter(|(name, _)| !name.is_empty()) else {
            return Err(Failure::new(format_args!("{cite}: {part:?} is not NAME=URL"))
                .next("--initial-cluster=a=http://HOST-A:2380,b=http://HOST-B:2380"));
        };
        let (name, url) = (name.trim_end(), Url::parse(url.trim_start(), cite)?);
        url.check_for_peers(cite)?;
        if let Some((other, _)) = members.iter().find(|(_, urls)| urls.contains(&url)) {
            return Err(Failure::new(format_args!("{cite}: {url} belongs to both {other} and {name}"))
                .next("give every member its own peer URL"));
        }
        members.entry(name.to_owned()).or_default().push(url);
    }
    members.values_mut().for_each(|urls| urls.cold_sort());
    Ok(members)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The members as `--initial-cluster` spells them, then this member's URLs; or the refusal.
    fn members(name: &str, cluster: &str, listen: &str, is_restart: bool) -> String {
        let settings = Settings::of(&[("name", name), (INITIAL_CLUSTER, cluster)], &[], "").unwrap();
        let members = Members::from_settings(&settings, &Url::parse_list(listen, "").unwrap(), is_restart)
            .and_then(|mut members| members.reconcile(&settings, is_restart).map(|()| members));
        members.map_or_else(
            |failure| failure.to_string(),
            |members| {
                let all: Vec<_> =
                    members.all.iter().map(|(name, urls)| format!("{name}={}", url::join(urls))).collect();
                format!("{} at {}", all.join(" "), url::join(&members.advertised))
            },
        )
    }

    const ONE: &str = "http://127.0.0.1:1";
    const TWO: &str = "http://127.0.0.1:2";

    #[test]
    fn a_member_may_have_several_urls_in_any_order() {
        let found = members("a", &format!("a={TWO}, a = {ONE},"), &format!("{TWO},{ONE}"), false);
        assert_eq!(found, format!("a={ONE},{TWO} at {ONE},{TWO}"));
    }

    #[test]
    fn contradictions_at_the_first_start_are_named_with_both_sides() {
        assert!(members("b", &format!("a={ONE}"), ONE, false).contains("--name \"b\" is not in"));
        assert!(members("a", &format!("a={ONE},b={ONE}"), ONE, false).contains("both a and b"));
        assert!(members("a", &format!("a={ONE}"), TWO, false).contains(&format!("says a={ONE}, but")));
        assert!(members("a", ONE, ONE, false).contains("is not NAME=URL"));
        assert!(members("a", "a=unix://s:0", ONE, false).contains("a TCP address"));
    }

    #[test]
    fn a_restart_may_have_another_name_or_address() {
        let cluster = format!("a={ONE},b={TWO}");
        let moved = "http://127.0.0.1:3";
        assert_eq!(members("c", &cluster, ONE, true), format!("b={TWO} c={ONE} at {ONE}"));
        assert_eq!(members("a", &cluster, moved, true), format!("a={ONE} b={TWO} at {moved}"));
        assert_eq!(members("c", &cluster, moved, true), format!("c={moved} at {moved}"));
    }

    #[test]
    fn the_list_says_how_this_member_is_reached() {
        let listed = "a=http://localhost:1 at http://localhost:1";
        assert_eq!(members("a", "a=http://localhost:1", ONE, false), listed);
        assert_eq!(members("a", "a=http://localhost:1", "http://0.0.0.0:1", false), listed);
    }

    #[test]
    fn etcds_default_list_stands_for_this_member_alone() {
        assert_eq!(members("a", ETCD_DEFAULT, ONE, false), format!("a={ONE} at {ONE}"));
    }
}

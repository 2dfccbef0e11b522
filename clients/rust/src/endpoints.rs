//! The members' addresses, and the choice of the one to ask next.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use hyper::Uri;

use crate::error::{Error, Result};

const DEFAULT_PORT: u16 = 2379;
/// For so long after a member has failed, the client does not go to it just because it leads.
const AVOID_FOR: Duration = Duration::from_secs(60);

#[derive(Debug)]
pub(crate) struct Endpoints {
    /// Each is `SCHEME://HOST:PORT`. There is at least one.
    pub urls: Vec<String>,
    choice: Mutex<Choice>,
}

#[derive(Debug)]
struct Choice {
    current: usize,
    failed_at: Vec<Option<Instant>>,
}

impl Endpoints {
    pub fn parse(endpoints: &[String], default_scheme: &str) -> Result<Endpoints> {
        let given = endpoints.iter().map(|it| it.trim()).filter(|it| !it.is_empty());
        let urls: Option<Vec<String>> = given.map(|it| url_of(it, default_scheme)).collect();
        // The error does not quote the endpoint, which may hold a password.
        let urls = urls.filter(|urls| !urls.is_empty()).ok_or_else(|| {
            Error::invalid(
                "endpoints",
                "give one or more, each as HOST:PORT, http://HOST:PORT or https://HOST:PORT",
            )
        })?;
        Ok(Endpoints { choice: Mutex::new(Choice { current: 0, failed_at: vec![None; urls.len()] }), urls })
    }

    pub fn current(&self) -> usize {
        self.choice().current
    }

    /// Moves on from a member that has failed, unless another request has done so already.
    pub fn leave(&self, member: usize) {
        self.choice().failed_at[member] = Some(Instant::now());
        self.replace(member, (member + 1) % self.urls.len());
    }

    /// Goes to `next`, if `member` is still the current one.
    pub fn replace(&self, member: usize, next: usize) {
        let mut choice = self.choice();
        if choice.current == member {
            choice.current = next;
        }
    }

    /// Prefers the leader of transactions, if one of its comma-separated URLs is an endpoint. That saves each request a hop.
    pub fn follow(&self, leader_urls: &str) {
        let mut choice = self.choice();
        if let Some(leader) = self.urls.iter().position(|url| leader_urls.split(',').any(|it| it == url))
            && choice.failed_at[leader].is_none_or(|at| at.elapsed() > AVOID_FOR)
        {
            choice.current = leader;
        }
    }

    fn choice(&self) -> MutexGuard<'_, Choice> {
        self.choice.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn url_of(endpoint: &str, default_scheme: &str) -> Option<String> {
    let (scheme, address) = endpoint.split_once("://").unwrap_or((default_scheme, endpoint));
    let address = address.trim_end_matches('/');
    let uri: Uri = address.parse().ok()?;
    let host = uri.host().filter(|host| !host.is_empty())?;
    let port: u16 = match address.strip_prefix(host)? {
        "" => DEFAULT_PORT,
        rest => rest.strip_prefix(':')?.parse().ok()?,
    };
    (matches!(scheme, "http" | "https") && port != 0).then(|| format!("{scheme}://{host}:{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_endpoint_gets_a_scheme_and_a_port() {
        assert_eq!(url_of("n1", "https").unwrap(), "https://n1:2379");
        assert_eq!(url_of("http://[::1]:7/", "https").unwrap(), "http://[::1]:7");
    }

    #[test]
    fn no_part_of_an_endpoint_is_ignored() {
        for bad in ["n1:0", "n1:70000", "n1:x", ":1", "ftp://n1", "n1:secret@n1:1", "http://n1/path", "n 1"] {
            assert_eq!(url_of(bad, "http"), None, "{bad}");
        }
        assert!(Endpoints::parse(&[" ".to_owned()], "http").is_err());
    }

    #[test]
    fn a_failed_member_is_left_once_and_not_followed() {
        let endpoints = Endpoints::parse(&["a", "b", "c"].map(str::to_owned), "http").unwrap();
        endpoints.leave(0);
        endpoints.leave(0);
        endpoints.follow("http://a:2379");
        assert_eq!(endpoints.current(), 1);
        endpoints.follow("http://other:2379,http://c:2379");
        assert_eq!(endpoints.current(), 2);
    }
}

//! The names of sources.

use std::path::Path;
use std::sync::Arc;

use client::Credentials;
use migrate::{Consul, Endpoint};
use report::failure::Failure;

use crate::etcd::Etcd;

const FORMS: &str =
    "redis://HOST, zookeeper://HOST, consul://HOST, memcached://HOST, or http://HOST:PORT of an etcd";
const ZOOKEEPER_PORT: u16 = 2181;
const MEMCACHED_PORT: u16 = 11211;

/// A running system.
pub(crate) enum Source {
    Redis(Endpoint),
    Etcd(Etcd),
    Zookeeper(Endpoint),
    Consul(Consul),
    Memcached(Endpoint),
}

impl Source {
    /// No message repeats `text`, which may hold a password.
    pub(crate) fn parse(text: &str, credentials: &Arc<Credentials>) -> Result<Source, Failure> {
        let scheme = text.split_once("://").map_or("", |(scheme, _)| scheme);
        let checked = |endpoint: Endpoint| {
            if credentials.tls.is_some() && !endpoint.is_secure() {
                return Err(Failure::new("certificates are given, but the URL does not ask for TLS")
                    .next(format_args!("{scheme}s://HOST")));
            }
            Ok(endpoint)
        };
        let endpoint = |plain_scheme, port| checked(Endpoint::of_url(text, plain_scheme, port, credentials)?);
        match scheme {
            _ if migrate::is_redis_url(text) => {
                checked(migrate::redis_endpoint(text, credentials)?).map(Source::Redis)
            }
            _ if migrate::is_consul_url(text) => Consul::new(text, credentials).map(Source::Consul),
            "zookeeper" | "zookeepers" => endpoint("zookeeper", ZOOKEEPER_PORT).map(Source::Zookeeper),
            "memcached" | "memcacheds" => endpoint("memcached", MEMCACHED_PORT).map(Source::Memcached),
            _ if Path::new(text).exists() => {
                Err(Failure::new("the source is a file or a directory, and not a running server").next(FORMS))
            }
            "" | "http" | "https" if text.contains('@') => {
                Err(Failure::new("the address of an etcd takes no login")
                    .next("set ALTHING_SOURCE_USER=NAME:PASSWORD, or use --source-user"))
            }
            _ => match client::authority(text) {
                Ok(address) => Etcd::new(&address, credentials).map(Source::Etcd),
                Err(_) => Err(Failure::new("the source is not the address of a running server").next(FORMS)),
            },
        }
    }

    pub(crate) fn system(&self) -> &'static str {
        match self {
            Source::Redis(_) => "Redis",
            Source::Etcd(_) => "etcd",
            Source::Zookeeper(_) => "ZooKeeper",
            Source::Consul(_) => "Consul",
            Source::Memcached(_) => "memcached",
        }
    }

    /// Without a login.
    pub(crate) fn address(&self) -> String {
        match self {
            Source::Redis(endpoint) | Source::Zookeeper(endpoint) | Source::Memcached(endpoint) => {
                endpoint.to_string()
            }
            Source::Etcd(etcd) => etcd.address.clone(),
            Source::Consul(consul) => consul.endpoint.to_string(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_source_is_named_without_its_login() {
        for (text, expected) in [
            ("redis://ann:secret@a", "Redis a:6379"),
            ("zookeeper://ann:secret@a", "ZooKeeper a:2181"),
            ("memcached://[::1]:7", "memcached [::1]:7"),
            ("consul://:secret@a", "Consul a:8500"),
            ("http://a:2379", "etcd a:2379"),
            ("a:2379", "etcd a:2379"),
        ] {
            let source = Source::parse(text, &Arc::default()).unwrap();
            assert_eq!(format!("{} {}", source.system(), source.address()), expected);
        }
    }

    #[test]
    fn a_refusal_repeats_no_password() {
        for text in
            ["http://a:secret@b:1", "a:secret@b:1", "reddis://:secret@b", "redis://:secret/@b", "secret"]
        {
            let refusal = Source::parse(text, &Arc::default()).err().unwrap();
            assert!(!refusal.to_string().contains("secret"), "{refusal}");
        }
    }
}

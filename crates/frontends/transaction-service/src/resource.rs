//! A registered database or service.

use std::collections::BTreeSet;
use std::sync::Arc;

use etcd_machine::{Need, Scope, Verb};
use secret::{Secret, SecretUrl};
use serde::{Deserialize, Serialize};
use service_kit::{ApiError, Host, Identity};
use transaction_contract::address::{Address, Kind, SslMode};
use transaction_contract::participant::{BranchError, ErrorKind, Participant};
use transaction_contract::xid::Attempt;
use transaction_sql::{Endpoint, Mysql, Postgres, Settings};

use crate::grants;
use crate::service::Service;

/// A resource's row.
#[derive(Clone, Default, Serialize, Deserialize)]
pub struct Resource {
    #[serde(serialize_with = "secret::exposed")]
    pub url: SecretUrl,
    /// CA certificates, in PEM.
    pub ca: Option<String>,
    /// A certificate chain and its key, in PEM.
    #[serde(skip_serializing_if = "Option::is_none", serialize_with = "secret::exposed")]
    pub client_certificate: Option<Secret>,
    /// Who may use it, besides `root`.
    pub roles: BTreeSet<String>,
    /// Those of the roles whose [grant](crate::grants) ends with them.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub bound: BTreeSet<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub settings: Option<Settings>,
    /// As the server said when it was registered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_mysql: bool,
    /// Whether it is PostgreSQL, and had a usable marker table when it was registered.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_markers: bool,
    /// Earlier attempts began before it was registered, when its name may have stood for another database. 0.8.0 did not store it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub first_attempt: Option<Attempt>,
}

impl Resource {
    pub fn address(&self) -> Result<Address, BranchError> {
        Address::parse(self.url.expose(), self.ca.is_some())
            .map_err(|error| BranchError::new(ErrorKind::Invalid, error))
    }

    pub fn settings(&self) -> Settings {
        self.settings.unwrap_or(Settings::LEGACY)
    }

    /// Keeps the roles and settings of the resource that this one replaces. It keeps the CA certificates too unless it says otherwise,
    /// or a change of the password would silently turn TLS off.
    pub fn inherit(&mut self, old: Resource) {
        self.roles.extend(old.roles);
        self.bound = old.bound;
        self.settings = old.settings;
        self.first_attempt = old.first_attempt;
        if self.ca.is_none() && self.address().is_ok_and(|address| address.lacks_ssl_mode()) {
            self.ca = old.ca;
        }
        if self.client_certificate.is_none()
            && self.address().is_ok_and(|address| address.ssl_mode() >= SslMode::Require)
        {
            self.client_certificate = old.client_certificate;
        }
    }

    /// Whether it was registered after `attempt` began. An attempt of another origin is from a later history, or is not audited at all.
    pub fn is_newer_than(&self, attempt: Attempt) -> bool {
        self.first_attempt.is_some_and(|first| first.origin == attempt.origin && attempt < first)
    }

    /// Opens no connection yet.
    pub fn participant(&self, host: &Host) -> Result<Arc<dyn Participant>, BranchError> {
        let address = self.address()?;
        #[cfg(development)]
        if let Some(database) = crate::simulated::database(&address) {
            return Ok(database);
        }
        let endpoint = |address| {
            Endpoint::new(
                host.clone(),
                address,
                self.ca.as_deref(),
                self.client_certificate.as_ref().map(|pem| pem.expose().as_str()),
                self.settings(),
            )
        };
        Ok(match address.kind {
            Kind::Postgresql => Arc::new(Postgres::new(endpoint(address)?, self.has_markers)),
            Kind::Mariadb | Kind::Mysql => Arc::new(Mysql::new(endpoint(address)?)),
            Kind::Http => Arc::new(Service::new(host.outbound().clone(), &address)),
        })
    }

    pub fn is_usable_by(&self, identity: &Identity, name: &str) -> Result<bool, ApiError> {
        let may_use =
            |name: &str| identity.allows(&[Need::In(&Scope::Resources, Verb::Write, name.as_bytes(), b"")]);
        for role in &self.roles {
            if identity.allows(&[Need::HaveRole(role)])?
                && (!self.bound.contains(role) || may_use(&grants::marker(name, role))?)
            {
                return Ok(true);
            }
        }
        may_use(name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replacement_stays_encrypted_unless_its_url_says_otherwise() {
        let resource = |url: &str, ca: Option<&str>| Resource {
            url: url.into(),
            ca: ca.map(str::to_owned),
            ..Resource::default()
        };
        for (url, ca, expected_ca, expected_mode) in [
            ("postgres://app:new@db/shop", None, Some("old"), SslMode::VerifyFull),
            ("postgres://app:new@db/shop", Some("new"), Some("new"), SslMode::VerifyFull),
            ("postgres://app:new@db/shop?sslmode=disable", None, None, SslMode::Disable),
            ("http://pay/tx", None, None, SslMode::Disable),
        ] {
            let mut new = resource(url, ca);
            new.inherit(resource("postgres://app:old@db/shop", Some("old")));
            assert_eq!(
                (new.ca.as_deref(), new.address().unwrap().ssl_mode()),
                (expected_ca, expected_mode),
                "{url}"
            );
        }
    }
}

//! How a connection proves identities.

use std::sync::Arc;

use super::link::Link;
use crate::data::Identity;
use crate::sasl;

/// A connection's identities go through the log with each of its commands.
const IDENTITIES_MAX: usize = 32;
const SECRET_BYTES_MAX: usize = 4 << 10;

impl Link {
    /// Any password makes a digest identity. The other schemes only confirm what the connection has shown already.
    pub(super) fn authenticate(&mut self, scheme: &str, secret: Option<&[u8]>) -> bool {
        match (scheme, secret) {
            ("ip", _) => true,
            ("x509", _) => self.credentials.has_scheme(scheme),
            ("digest", Some(secret)) if secret.len() <= SECRET_BYTES_MAX => {
                let identity = Identity::digest(&String::from_utf8_lossy(secret));
                let is_super = self.settings.super_digest.as_ref() == Some(&identity.id);
                self.add_identity(identity, is_super)
            }
            _ => false,
        }
    }

    /// The answer to a SASL token; `None` if the login has failed.
    pub(super) fn continue_sasl(&mut self, token: &[u8]) -> Option<String> {
        let users = Some(&self.settings.sasl_users).filter(|users| !users.is_empty())?;
        if token.is_empty() {
            return Some(sasl::challenge(&self.nonce));
        }
        let (user, proof) = sasl::verify(users, &self.nonce, token)?;
        let is_super = self.settings.sasl_super_users.contains(&user);
        self.output.sasl_user = Some(user.clone());
        self.add_identity(Identity { scheme: "sasl".to_owned(), id: user }, is_super).then_some(proof)
    }

    /// Whether it must log in by SASL, and has not.
    pub(crate) fn lacks_sasl(&self) -> bool {
        self.settings.requires_sasl && !self.credentials.has_scheme("sasl")
    }

    /// Returns whether the identities are still within their limit.
    fn add_identity(&mut self, identity: Identity, is_super: bool) -> bool {
        let marker = is_super.then(|| Identity { scheme: Identity::SUPER.to_owned(), id: String::new() });
        for identity in marker.into_iter().chain([identity]) {
            if !self.credentials.identities.contains(&identity) {
                Arc::make_mut(&mut self.credentials).identities.push(identity);
            }
        }
        self.credentials.identities.len() <= IDENTITIES_MAX
    }
}

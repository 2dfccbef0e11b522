//! Secrets, and URLs that may hold one, as types that cannot be printed by accident.
//!
//! | | `{}` | `{:?}` | the value |
//! |---|---|---|---|
//! | [`Secret`] | does not compile | `xxxxx` | `expose()` |
//! | [`SecretUrl`] | `https://ann:xxxxx@host/path?code=xxxxx` | the same, quoted | `expose()` |
//!
//! Neither implements `Serialize`, so neither can slip into an answer, and a stored row cannot lose its secret to a placeholder. A field
//! that is stored says `#[serde(serialize_with = "secret::exposed")]`, and has the bytes of the plain value.
//!
//! Not here: keys of ciphers and signatures (`encryption`, `tls`), and wiping memory.

mod url;

use std::fmt;

use serde::{Deserialize, Serialize, Serializer};

pub use url::{SecretUrl, hide_in};

/// What is shown in the place of a secret.
pub const HIDDEN: &str = "xxxxx";

/// A password, a token, or a value that may hold one. `==` does not take constant time, so do not check a login with it.
#[derive(Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Deserialize)]
#[serde(transparent)]
pub struct Secret<T = String>(T);

impl<T> Secret<T> {
    /// Wraps a value.
    pub const fn new(value: T) -> Secret<T> {
        Secret(value)
    }

    /// The value, to send it to the party that it is meant for, or to store it.
    pub fn expose(&self) -> &T {
        &self.0
    }

    /// The same, to change it.
    pub fn expose_mut(&mut self) -> &mut T {
        &mut self.0
    }

    /// The same, by value.
    pub fn into_exposed(self) -> T {
        self.0
    }
}

impl<T> From<T> for Secret<T> {
    fn from(value: T) -> Secret<T> {
        Secret(value)
    }
}

impl From<&str> for Secret {
    fn from(text: &str) -> Secret {
        Secret(text.to_owned())
    }
}

impl<T> fmt::Debug for Secret<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(HIDDEN)
    }
}

/// A field that [`exposed`] can write.
pub trait Storable {
    /// Writes the plain value.
    ///
    /// # Errors
    /// Those of `serializer`.
    fn store<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error>;
}

/// For `#[serde(serialize_with = "secret::exposed")]`, on a field of a stored row or of a request that must carry the secret.
///
/// # Errors
/// Those of `serializer`.
pub fn exposed<S: Serializer>(field: &impl Storable, serializer: S) -> Result<S::Ok, S::Error> {
    field.store(serializer)
}

impl<T: Serialize> Storable for Secret<T> {
    fn store<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.0.serialize(serializer)
    }
}

impl<T: Serialize> Storable for Option<Secret<T>> {
    fn store<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.as_ref().map(Secret::expose).serialize(serializer)
    }
}

impl Storable for SecretUrl {
    fn store<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(self.expose())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    struct Row {
        #[serde(serialize_with = "exposed")]
        url: SecretUrl,
        #[serde(serialize_with = "exposed")]
        headers: Secret<Vec<String>>,
        #[serde(serialize_with = "exposed")]
        key: Option<Secret>,
    }

    #[test]
    fn a_row_keeps_its_bytes_and_prints_none_of_its_secrets() {
        let stored = r#"{"url":"http://a:swordfish@b","headers":["swordfish"],"key":"swordfish"}"#;
        let row: Row = serde_json::from_str(stored).unwrap();
        assert_eq!(serde_json::to_string(&row).unwrap(), stored);
        assert_eq!(
            format!("{row:?}"),
            r#"Row { url: "http://a:xxxxx@b", headers: xxxxx, key: Some(xxxxx) }"#
        );
    }
}

//! Encrypts the options in a manifest that hold hashes of passwords. The rest of a manifest is readable without a key.
//!
//! Such a value becomes `sealed::` and then, in Base64, the key's id and the sealed text.

use std::path::Path;

use api_types::backup::manifest::Manifest;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use encryption::{Cipher, Key, KeyError, KeyId, Keyring};

/// With one colon, it would also begin the digest of a user with this name.
const PREFIX: &str = "sealed::";
const CONTEXT: &[u8] = b"manifest";

/// Why a manifest's option cannot be decrypted.
#[derive(Debug, thiserror::Error)]
pub enum UnsealError {
    /// Its key was not given.
    #[error(transparent)]
    Key(#[from] KeyError),
    /// The option with this name has been altered.
    #[error("the encrypted option {0} is damaged")]
    Damaged(String),
}

/// The text of a manifest's file, for a backup that is encrypted with `keys`.
pub fn sealed_text(manifest: &Manifest, keys: Option<&Keyring>) -> String {
    let Some(key) = keys.map(Keyring::current) else { return manifest.to_text() };
    let mut manifest = manifest.clone();
    for (name, value) in secrets(&mut manifest) {
        let sealed = Cipher::new(key, CONTEXT).seal(name.as_bytes(), value.as_bytes());
        *value = format!("{PREFIX}{}", BASE64_STANDARD.encode([&key.id().to_bytes()[..], &sealed].concat()));
    }
    manifest.to_text()
}

/// Decrypts the options of the manifest at `path`. Releases up to 0.6.0 encrypted none.
///
/// # Errors
/// [`UnsealError`].
pub fn unseal(manifest: &mut Manifest, keys: Option<&Keyring>, path: &Path) -> Result<(), UnsealError> {
    for (name, value) in secrets(manifest) {
        let Some(encoded) = value.strip_prefix(PREFIX) else { continue };
        let damaged = || UnsealError::Damaged(name.clone());
        let bytes = BASE64_STANDARD.decode(encoded).map_err(|_| damaged())?;
        let (id, sealed) = bytes.split_first_chunk().ok_or_else(damaged)?;
        let key = Key::find(keys, KeyId::from_bytes(*id), path)?;
        let text =
            Cipher::new(&key, CONTEXT).open(name.as_bytes(), sealed.to_vec()).map_err(|_| damaged())?;
        *value = String::from_utf8(text.to_vec()).map_err(|_| damaged())?;
    }
    Ok(())
}

/// The options that listings hide.
fn secrets(manifest: &mut Manifest) -> impl Iterator<Item = (&String, &mut String)> {
    manifest.keyspaces.iter_mut().flat_map(|entry| {
        let shown = keyspaces::hide_secrets(&entry.options);
        entry.options.iter_mut().filter(move |(name, value)| shown[*name] != **value)
    })
}

#[cfg(test)]
mod tests {
    use api_types::backup::manifest::Entry;

    use super::*;

    #[test]
    fn only_the_key_reveals_a_digest_and_a_plain_manifest_still_opens() {
        let keys: Keyring = BASE64_STANDARD.encode([7; 32]).parse().unwrap();
        let options = [("sasl-digests", "sealed:0123456789abcdef"), ("require-sasl", "true")];
        let options = options.map(|(name, value)| (name.to_owned(), value.to_owned())).into();
        let manifest =
            Manifest { keyspaces: vec![Entry { options, ..Entry::default() }], ..Manifest::default() };
        let open = |text: &str, keys: Option<&Keyring>| {
            let mut read: Manifest = serde_json::from_str(text).unwrap();
            unseal(&mut read, keys, Path::new("")).map(|()| read.to_text())
        };

        let text = sealed_text(&manifest, Some(&keys));
        assert!(!text.contains("0123456789abcdef") && text.contains("\"true\""), "{text}");
        assert_eq!(open(&text, Some(&keys)).unwrap(), manifest.to_text());
        assert_eq!(open(&manifest.to_text(), Some(&keys)).unwrap(), manifest.to_text());
        assert!(matches!(open(&text, None), Err(UnsealError::Key(_))));
        let moved = text.replace("sasl-digests", "super-digest");
        assert!(matches!(open(&moved, Some(&keys)), Err(UnsealError::Damaged(_))));
    }
}

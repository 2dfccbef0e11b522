//! The server's side of SASL DIGEST-MD5 (RFC 2831), for authentication only.
//!
//! ```text
//!   empty token ──▶ challenge with a nonce        response with the client's proof ──▶ the server's proof
//! ```
//!
//! A connection has one nonce and closes after a wrong response, so the exchange needs no state.

use std::collections::BTreeMap;
use std::fmt;

use md5::{Digest, Md5};

/// ZooKeeper's clients expect this one.
const REALM: &str = "zk-sasl-md5";

/// RFC 2831, 2.1.2.
const RESPONSE_BYTES_MAX: usize = 4096;

/// The hash of a user's name, the realm and the password. It is enough to log in, so it is a secret.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct SaslDigest(pub u128);

impl SaslDigest {
    /// That of a user.
    pub fn of(user: &str, password: &str) -> SaslDigest {
        SaslDigest(hash(&[&latin1_if_possible(user), REALM.as_bytes(), &latin1_if_possible(password)]))
    }
}

impl fmt::Debug for SaslDigest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("SaslDigest")
    }
}

/// A nonce that does not reveal the random bytes that it is made of.
pub(crate) fn nonce(random: &[u8]) -> String {
    format!("{:032x}", hash(&[b"nonce", random]))
}

pub(crate) fn challenge(nonce: &str) -> String {
    format!(r#"realm="{REALM}",nonce="{nonce}",qop="auth",charset=utf-8,algorithm=md5-sess"#)
}

/// The user and the server's last token, if the response proves a password.
pub(crate) fn verify(
    users: &BTreeMap<String, SaslDigest>,
    nonce: &str,
    response: &[u8],
) -> Option<(String, String)> {
    let fields = parse(str::from_utf8(response).ok().filter(|text| text.len() < RESPONSE_BYTES_MAX)?)?;
    let (user, cnonce, uri) = (fields.get("username")?, fields.get("cnonce")?, fields.get("digest-uri")?);
    let secret = users.get(user)?.0.to_be_bytes();
    let mut session = vec![&secret[..], nonce.as_bytes(), cnonce.as_bytes()];
    match fields.get("authzid") {
        Some(other) if other != user => return None,
        same => session.extend(same.map(String::as_bytes)),
    }
    // The nonce, its count and the quality of protection are ours, so a client that used others fails here.
    let proof = |method: &str| {
        let (a1, a2) = (hash(&session), hash(&[method.as_bytes(), uri.as_bytes()]));
        hash(&[format!("{a1:032x}:{nonce}:00000001:{cnonce}:auth:{a2:032x}").as_bytes()])
    };
    let shown = u128::from_str_radix(fields.get("response")?, 16).ok()?;
    (shown == proof("AUTHENTICATE")).then(|| (user.clone(), format!("rspauth={:032x}", proof(""))))
}

/// Reads `name=value,name="quoted value"`. No name may be repeated.
fn parse(mut text: &str) -> Option<BTreeMap<String, String>> {
    let mut fields = BTreeMap::new();
    while let Some((name, rest)) = text.split_once('=') {
        let (value, rest) = match rest.trim_start().strip_prefix('"') {
            Some(quoted) => unquote(quoted)?,
            None => {
                let (value, rest) = rest.split_once(',').unwrap_or((rest, ""));
                (value.trim().to_owned(), rest)
            }
        };
        if fields.insert(name.replace(',', " ").trim().to_ascii_lowercase(), value).is_some() {
            return None;
        }
        text = rest;
    }
    Some(fields)
}

/// The text before the closing quote, and that after it.
fn unquote(text: &str) -> Option<(String, &str)> {
    let (mut value, mut rest) = (String::new(), text.chars());
    loop {
        match rest.next()? {
            '"' => return Some((value, rest.as_str())),
            '\\' => value.push(rest.next()?),
            other => value.push(other),
        }
    }
}

/// Of the parts, joined by colons.
fn hash(parts: &[&[u8]]) -> u128 {
    u128::from_be_bytes(Md5::digest(parts.join(&b':')).into())
}

/// RFC 2831, 2.1.2.1.
fn latin1_if_possible(text: &str) -> Vec<u8> {
    text.chars().map(u8::try_from).collect::<Result<_, _>>().unwrap_or_else(|_| text.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The values are those of RFC 2831, section 4.
    #[test]
    fn only_the_right_response_to_this_nonce_is_accepted() {
        let users = [("chris".to_owned(), SaslDigest(hash(&[b"chris:elwood.innosoft.com:secret"])))].into();
        let response = r#"username="chris", cnonce="OA6MHXh6VqTrRk",digest-uri="imap/elwood.innosoft.com",response=d388dad90d4bbd760a152321f2143af7"#;
        let check = |response: &str| verify(&users, "OA6MG9tEQGm2hh", response.as_bytes());

        assert_eq!(
            check(response),
            Some(("chris".into(), "rspauth=ea40f60335c427b5527b84dbabcdfffd".into()))
        );
        assert_eq!(verify(&users, "another", response.as_bytes()), None);
        for suffix in [",authzid=root", ",username=root"] {
            assert_eq!(check(&format!("{response}{suffix}")), None);
        }
        assert!((0..response.len()).all(|cut| check(&response[..cut]).is_none()));
    }
}

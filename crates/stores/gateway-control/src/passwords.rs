//! The lines of htpasswd files, and their hashes: bcrypt, Apache's and crypt's MD5, crypt's SHA-256 and SHA-512, and RFC 2307's
//! `{SHA}`, `{SSHA}` and `{PLAIN}`.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gateway_routes::HASH_SCHEMES;
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha256, Sha512};

/// The cost of the crypt schemes grows with a password's length.
const PASSWORD_BYTES_MAX: usize = 256;
const ALPHABET: &[u8; 64] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
/// The order in which crypt encodes the bytes of each digest.
const MD5_ORDER: [usize; 16] = [0, 6, 12, 1, 7, 13, 2, 8, 14, 3, 9, 15, 4, 10, 5, 11];
#[rustfmt::skip]
const SHA256_ORDER: [usize; 32] = [
    0, 10, 20, 21, 1, 11, 12, 22, 2, 3, 13, 23, 24, 4, 14, 15, 25, 5, 6, 16, 26, 27, 7, 17, 18, 28, 8, 9, 19, 29, 31, 30,
];
#[rustfmt::skip]
const SHA512_ORDER: [usize; 64] = [
    0, 21, 42, 22, 43, 1, 44, 2, 23, 3, 24, 45, 25, 46, 4, 47, 5, 26, 6, 27, 48, 28, 49, 7, 50, 8, 29, 9, 30, 51, 31, 52, 10,
    53, 11, 32, 12, 33, 54, 34, 55, 13, 56, 14, 35, 15, 36, 57, 37, 58, 16, 59, 17, 38, 18, 39, 60, 40, 61, 19, 62, 20, 41, 63,
];

/// The digest of a sequence.
type Hasher = fn(&[&[u8]]) -> Vec<u8>;

/// The hash of `user` in lines of `USER:HASH[:COMMENT]`.
#[inline]
pub fn find_hash<'a>(lines: &mut dyn Iterator<Item = &'a str>, user: &[u8]) -> Option<&'a str> {
    let lines =
        lines.map(|line| line.trim_start_matches('\u{feff}').trim()).filter(|line| !line.starts_with('#'));
    let (_, rest) =
        lines.filter_map(|line| line.split_once(':')).find(|(name, _)| name.as_bytes() == user)?;
    rest.split(':').next()
}

/// Whether [`verify_password`] knows the scheme of this hash.
#[inline]
pub fn is_known_hash(hash: &str) -> bool {
    HASH_SCHEMES.iter().any(|scheme| hash.starts_with(scheme))
}

/// Whether `password` has this hash. It may take a large part of a second.
pub fn verify_password(password: &[u8], hash: &str) -> bool {
    let scheme = HASH_SCHEMES.iter().find(|scheme| hash.starts_with(**scheme));
    let Some(scheme) = scheme.filter(|_| password.len() <= PASSWORD_BYTES_MAX) else { return false };
    let rest = &hash[scheme.len()..];
    let (settings, stored) = rest.rsplit_once('$').unwrap_or_default();
    match *scheme {
        "$apr1$" | "$1$" => {
            is_same(&encode(&md5_crypt(password, scheme, settings), &MD5_ORDER), stored.as_bytes())
        }
        "$5$" => {
            is_same(&encode(&sha_crypt(of::<Sha256>, password, settings), &SHA256_ORDER), stored.as_bytes())
        }
        "$6$" => {
            is_same(&encode(&sha_crypt(of::<Sha512>, password, settings), &SHA512_ORDER), stored.as_bytes())
        }
        "{SHA}" | "{SSHA}" => {
            let decoded = STANDARD.decode(rest).unwrap_or_default();
            decoded
                .split_at_checked(20)
                .is_some_and(|(stored, salt)| is_same(&of::<Sha1>(&[password, salt]), stored))
        }
        "{PLAIN}" => is_same(password, rest.as_bytes()),
        _ => bcrypt::verify(password, hash).unwrap_or(false),
    }
}

fn md5_crypt(password: &[u8], magic: &str, salt: &str) -> Vec<u8> {
    let (md5, salt): (Hasher, _) = (of::<Md5>, &salt.as_bytes()[..salt.len().min(8)]);
    let filler = repeated(&md5(&[password, salt, password]), password.len());
    let bits: Vec<u8> = bits(password.len()).map(|bit| if bit { 0 } else { password[0] }).collect();
    stretch(md5, md5(&[password, magic.as_bytes(), salt, &filler, &bits]), password, salt, 1_000)
}

/// `settings` is `[rounds=N$]SALT`.
fn sha_crypt(sha: Hasher, password: &[u8], settings: &str) -> Vec<u8> {
    let given = settings.strip_prefix("rounds=").and_then(|rest| rest.split_once('$'));
    let (rounds, salt) =
        given.map_or((5_000, settings), |(rounds, salt)| (rounds.parse().unwrap_or(0), salt));
    let salt = &salt.as_bytes()[..salt.len().min(16)];
    let alternate = sha(&[password, salt, password]);
    let filler = repeated(&alternate, password.len());
    let mut parts = vec![password, salt, &filler];
    parts.extend(bits(password.len()).map(|bit| if bit { &alternate[..] } else { password }));
    let first = sha(&parts);
    let of_password = repeated(&sha(&vec![password; password.len()]), password.len());
    let of_salt = repeated(&sha(&vec![salt; 16 + usize::from(first[0])]), salt.len());
    stretch(sha, first, &of_password, &of_salt, rounds.clamp(1_000, 1_000_000))
}

fn stretch(hasher: Hasher, mut digest: Vec<u8>, password: &[u8], salt: &[u8], rounds: u32) -> Vec<u8> {
    for round in 0..rounds {
        let (first, last) = if round % 2 == 1 { (password, &digest[..]) } else { (&digest[..], password) };
        digest = hasher(&[
            first,
            if round % 3 > 0 { salt } else { &[] },
            if round % 7 > 0 { password } else { &[] },
            last,
        ]);
    }
    digest
}

fn encode(digest: &[u8], order: &[usize]) -> Vec<u8> {
    let group = |indexes: &[usize]| {
        let bits = indexes.iter().fold(0, |bits, index| (bits << 8) | usize::from(digest[*index]));
        (0..=indexes.len()).map(move |place| ALPHABET[(bits >> (6 * place)) & 63])
    };
    order.chunks(3).flat_map(group).collect()
}

/// From the lowest to the highest that is set.
fn bits(number: usize) -> impl Iterator<Item = bool> {
    (0..usize::BITS - number.leading_zeros()).map(move |place| (number >> place) & 1 == 1)
}

fn repeated(bytes: &[u8], length: usize) -> Vec<u8> {
    bytes.iter().copied().cycle().take(length).collect()
}

fn of<D: Digest>(parts: &[&[u8]]) -> Vec<u8> {
    parts.iter().fold(D::new(), |hasher, part| hasher.chain_update(part)).finalize().to_vec()
}

/// Compares digests, so that the time taken says nothing about where the two differ.
fn is_same(a: &[u8], b: &[u8]) -> bool {
    of::<Sha256>(&[a]) == of::<Sha256>(&[b])
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The crypt hashes are those of `openssl passwd`.
    #[test]
    fn each_scheme_accepts_its_password_and_no_other() {
        let bcrypt = bcrypt::hash("correct horse battery staple again", 4).unwrap();
        for hash in [
            "$apr1$saltsalt$sx.piBkyt8JfImJSeNyff.",
            "$1$ab$kbEXHjOwKEDTfZXUL2.Gx/",
            "$5$rounds=1000$pepper$EWDGg8Y/ESkjQjtiTI0Wu.1THUcSB8almQl1UeXIhQ8",
            "$6$pepper$SwdIBxKdaF4SuHZV40HlYnPP9EM2gunC6C/RAMQGIcsD1/SJjb6bF/dZGfyProFRKKQNRumhqLMdJTszJ7MZf1",
            "{SHA}VjtVEfY7zsfMWzoCom7Q//6H0MY=",
            "{SSHA}hWLGU6XxKezyKOf64wxEizVSPCBzYWx0",
            "{PLAIN}correct horse battery staple again",
            &bcrypt,
        ] {
            assert!(verify_password(b"correct horse battery staple again", hash), "{hash}");
            assert!(!verify_password(b"correct", hash) && !verify_password(b"", hash), "{hash}");
        }
        assert!(
            !["", "secret", "$apr1$", "$6$", "{SHA}"]
                .iter()
                .any(|hash| verify_password(hash.as_bytes(), hash))
        );
    }

    #[test]
    fn a_file_is_read_however_it_was_saved() {
        let text = "\u{feff}ann:{PLAIN}a:Ann\r\n#bob:{PLAIN}b\r\n\r\n cy:{PLAIN}c \r\n";
        let found = ["ann", "bob", "#bob", "cy"].map(|user| find_hash(&mut text.lines(), user.as_bytes()));
        assert_eq!(found, [Some("{PLAIN}a"), None, None, Some("{PLAIN}c")]);
    }
}

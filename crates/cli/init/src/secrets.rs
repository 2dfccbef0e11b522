//! The keys for data and gossip, and root's password.

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use config::key_file;
use report::failure::Failure;
use report::output;

use crate::files::{Access, Directory, lost};
use crate::shown;

pub const DATA_KEY: &str = "data.key";
pub const ROOT_PASSWORD: &str = "root.password";
const GOSSIP_KEY: &str = "gossip.key";
const ROOT_HASH: &str = "root.hash";
/// The files of which each member gets a copy.
pub const SHARED: [&str; 3] = [DATA_KEY, GOSSIP_KEY, ROOT_HASH];
/// The default of `--bcrypt-cost`.
const BCRYPT_COST: u32 = 10;

/// Creates what a new cluster lacks. Returns whether that includes the key for data.
pub fn prepare(top: &mut Directory, is_new: bool) -> Result<bool, Failure> {
    for name in [DATA_KEY, GOSSIP_KEY] {
        let path = top.file(name);
        top.create_if_missing(name, Access::Private, || match is_new {
            true => Ok(BASE64_STANDARD.encode(rand::random::<[u8; 32]>()) + "\n"),
            false => Err(lost(&path)),
        })?;
        key_file::read(&path, "the key file")?;
    }
    prepare_hash(top, is_new)?;
    Ok(top.written().iter().any(|name| name == DATA_KEY))
}

/// The operator may keep the password elsewhere, once its hash is there.
fn prepare_hash(top: &mut Directory, is_new: bool) -> Result<(), Failure> {
    let hash = top.read(ROOT_HASH)?;
    let text = match (top.read(ROOT_PASSWORD)?, &hash) {
        (Some(text), _) => text,
        (None, Some(_)) => return Ok(()),
        (None, None) if !is_new => return Err(lost(&top.file(ROOT_HASH))),
        (None, None) => top.create_if_missing(ROOT_PASSWORD, Access::Private, || {
            Ok(format!("{:032x}\n", rand::random::<u128>()))
        })?,
    };
    let refuse = |why: &str| Failure::new(format_args!("{}: {why}", shown(&top.file(ROOT_PASSWORD))));
    let password = text.trim_end_matches('\n');
    if password.is_empty() || password.contains(char::is_control) {
        return Err(refuse("the password must be one line that is not empty"));
    }
    let refusal = refuse("the password is too long");
    // `admin.env` lets the shell read it.
    top.normalize(ROOT_PASSWORD, Access::Private)?;
    if hash.is_some() && !has_new_password(top)? {
        return Ok(());
    }
    let hash = bcrypt::non_truncating_hash(password, BCRYPT_COST).map_err(|_| refusal)?;
    if !is_new {
        output::warning(format_args!(
            "{ROOT_PASSWORD} has changed; only `althing user passwd root` changes the password of a running cluster"
        ));
    }
    top.update(ROOT_HASH, &(hash + "\n"), Access::Private)
}

/// `None` if the operator keeps it elsewhere.
pub fn password(top: &Directory) -> Result<Option<String>, Failure> {
    Ok(top.read(ROOT_PASSWORD)?.map(|text| text.trim_end_matches('\n').to_owned()))
}

/// Whether the hash is that of another password.
pub fn has_new_password(top: &Directory) -> Result<bool, Failure> {
    let both = password(top)?.zip(top.read(ROOT_HASH)?);
    Ok(both.is_some_and(|(password, hash)| !bcrypt::verify(password, hash.trim()).unwrap_or(false)))
}

/// Whether the key file `new` has every key of `old`.
pub fn keeps_keys(old: &str, new: &str) -> bool {
    let mut keys = old.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    keys.all(|key| new.lines().any(|line| line.trim() == key))
}

/// Gives a member its copies. A key file may gain keys, but loses none.
pub fn copy(top: &Directory, credentials: &mut Directory) -> Result<(), Failure> {
    for name in SHARED {
        let text = top.read(name)?.ok_or_else(|| lost(&top.file(name)))?;
        let old = credentials.read(name)?.unwrap_or_default();
        if name != ROOT_HASH && !keeps_keys(&old, &text) {
            let (copy, original) = (shown(&credentials.file(name)), shown(&top.file(name)));
            return Err(Failure::new(format_args!("{copy} has a key that {original} lacks")).next(
                "add that key to it; or, if nothing needs the key any more, delete the member's copy",
            ));
        }
        credentials.update(name, &text, Access::Private)?;
    }
    Ok(())
}

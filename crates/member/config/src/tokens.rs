//! `--auth-token`: what users show after they have shown their password once.

use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;

use report::input::read_bytes;
use serving::login::Jwt;

use super::settings::Settings;
use super::values;
use report::failure::Failure;
use types::with_sources;

const EXAMPLE: &str = "--auth-token=jwt,sign-method=RS256,priv-key=FILE,pub-key=FILE,ttl=5m";
/// etcd's default.
const TTL: Duration = Duration::from_secs(300);
/// A file larger than this is not a key, bytes.
const KEY_BYTES_MAX: u64 = 1 << 20;

/// JSON web tokens, whose keys have not been read yet.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JwtOptions {
    method: String,
    private: Option<PathBuf>,
    public: Option<PathBuf>,
    ttl: Duration,
}

impl JwtOptions {
    /// Reads the flag; `None` if the cluster signs tokens itself.
    ///
    /// # Errors
    /// It says something else.
    pub fn from_settings(settings: &Settings) -> Result<Option<JwtOptions>, Failure> {
        let wrong = |what: String| {
            Failure::new(format_args!("{}: {what}", settings.cite("auth-token"))).next(EXAMPLE)
        };
        let mut parts = values::list(settings.text("auth-token"));
        match parts.next() {
            Some("simple") | None => return Ok(None),
            Some("jwt") => {}
            Some(other) => return Err(wrong(format!("{other:?} is neither simple nor jwt"))),
        }
        let mut options = JwtOptions { method: String::new(), private: None, public: None, ttl: TTL };
        for part in parts {
            match part.split_once('=') {
                Some(("sign-method", method)) => options.method = method.to_owned(),
                Some(("priv-key", path)) => options.private = Some(path.into()),
                Some(("pub-key", path)) => options.public = Some(path.into()),
                Some(("ttl", ttl)) => match values::duration(ttl) {
                    Some(ttl) if ttl >= Duration::from_secs(1) => options.ttl = ttl,
                    _ => return Err(wrong(format!("ttl {ttl:?} is not a duration of at least a second"))),
                },
                _ => return Err(wrong(format!("{part:?} is not a jwt option"))),
            }
        }
        if options.method.is_empty() {
            return Err(wrong("jwt needs a sign-method".to_owned()));
        }
        Ok(Some(options))
    }

    /// Reads the keys.
    ///
    /// # Errors
    /// They are not there, or not for the method.
    pub fn ready(&self) -> Result<Jwt, Failure> {
        let read = |path: &PathBuf| {
            let failed =
                |error| Failure::new(format_args!("--auth-token: cannot read {}: {error}", path.display()));
            os::watched(path, |path| read_bytes(File::open(path)?, KEY_BYTES_MAX)).map_err(failed)
        };
        let private = self.private.as_ref().map(read).transpose()?;
        let public = self.public.as_ref().map(read).transpose()?;
        let jwt = Jwt::new(&self.method, private.as_deref(), public.as_deref(), self.ttl);
        jwt.map_err(|error| {
            Failure::new(format_args!("--auth-token: {}", with_sources(&error))).next(EXAMPLE)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(text: &str) -> Result<Option<JwtOptions>, String> {
        let settings = Settings::of(&[("auth-token", text)], &[], "").unwrap();
        JwtOptions::from_settings(&settings).map_err(|failure| failure.to_string())
    }

    #[test]
    fn the_flag_is_written_as_for_etcd() {
        assert_eq!(options("simple"), Ok(None));
        let jwt = options("jwt,pub-key=a.pub,priv-key=a.key,sign-method=RS512,ttl=10m").unwrap().unwrap();
        assert_eq!((jwt.method.as_str(), jwt.ttl), ("RS512", Duration::from_secs(600)));
        assert_eq!((jwt.private, jwt.public), (Some("a.key".into()), Some("a.pub".into())));
    }

    #[test]
    fn what_is_wrong_with_it_is_said() {
        let why = |text: &str| options(text).unwrap_err();
        assert!(why("paseto").contains("--auth-token: \"paseto\" is neither simple nor jwt"));
        assert!(why("jwt").contains("needs a sign-method"));
        assert!(why("jwt,sign-method=RS256,ttl=0").contains("not a duration of at least a second"));
        assert!(why("jwt,key=x").contains("\"key=x\" is not a jwt option"));
        let missing = options("jwt,sign-method=RS256,priv-key=/nowhere").unwrap().unwrap();
        assert!(missing.ready().unwrap_err().to_string().contains("cannot read /nowhere"));
        let keyless = options("jwt,sign-method=RS256").unwrap().unwrap();
        assert!(keyless.ready().unwrap_err().to_string().contains("there is no key"));
    }
}

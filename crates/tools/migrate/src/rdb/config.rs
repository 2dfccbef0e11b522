//! The settings and users of a `redis.conf`, for a new keyspace.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use client::Client;
use futures_util::future::LocalBoxFuture;
use redis_machine::{Settings, split_words};
use report::failure::Failure;
use report::{escape, input, output};

use super::plan::{Keyspace, check_cluster_is_protected};
use super::users::RedisUser;

const FILE_BYTES_MAX: u64 = 4 << 20;
const INCLUDE_DEPTH_MAX: usize = 8;

/// What a keyspace takes from the file, and what not.
#[derive(Default, serde::Serialize)]
pub struct RedisConfig {
    taken: BTreeMap<String, String>,
    /// Only names, since values may be passwords.
    left_out: BTreeSet<String>,
    #[serde(serialize_with = "describe_users")]
    users: BTreeMap<String, RedisUser>,
}

/// One line of a file.
struct Directive {
    file: PathBuf,
    line: usize,
    name: String,
    values: Vec<String>,
}

impl RedisConfig {
    /// Reads a file, with those that it includes and its ACL file.
    ///
    /// # Errors
    /// One cannot be read, or has a bad value.
    pub fn read(path: &Path) -> Result<RedisConfig, Failure> {
        let mut directives = read_directives(path, 0)?;
        if directives.is_empty() {
            output::warning(format_args!("{} has no directives", path.display()));
        }
        let last = |name: &str| directives.iter().rfind(|directive| directive.name == name);
        let value = |name| last(name).map_or(Ok(""), Directive::value).map(str::to_owned);
        let (password, channels) = (value("requirepass")?, value("acl-pubsub-default")?);
        if let Some(acl_file) = last("aclfile").filter(|it| it.values != [""]) {
            // Rules have no quoting there.
            let split = |line: &str| Some(line.split_ascii_whitespace().map(str::to_owned).collect());
            let lines = read_lines(&acl_file.path(&value("dir")?)?, split)?;
            if let Some(other) = lines.iter().find(|line| line.name != "user") {
                return Err(other.error("a line of an ACL file must start with `user`"));
            }
            if lines.is_empty() {
                output::warning("the ACL file has no users");
            }
            directives.extend(lines);
        }
        let mut config = RedisConfig::default();
        directives.iter().try_for_each(|directive| config.take(directive, &channels))?;
        if !password.is_empty() {
            config.take_password(&password)?;
        }
        Ok(config)
    }

    /// Says before the keyspace is created whether the cluster can take the file.
    ///
    /// # Errors
    /// The file has a password, and the cluster's authentication is off; or no answer.
    pub fn check_cluster<'a>(&'a self, client: &'a Client) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            if !self.is_protected() {
                return Ok(());
            }
            check_cluster_is_protected(client, &self.users, "remove that user's line from the file").await
        })
    }

    fn is_protected(&self) -> bool {
        self.users.get(RedisUser::DEFAULT).is_some_and(|user| !user.is_open())
    }

    /// Gives the client's keyspace the settings and users, and says on standard error what was left out.
    ///
    /// # Errors
    /// The cluster's refusal, or no answer.
    pub fn apply<'a>(&'a self, client: &'a Client) -> LocalBoxFuture<'a, Result<(), Failure>> {
        Box::pin(async move {
            let keyspace = Keyspace::open(client).await?;
            if self.is_protected() {
                keyspace.require_login().await?;
            } else if self.users.values().any(RedisUser::can_log_in) {
                output::warning(
                    "the users are enforced only on a port with ?auth=required, or after `althing auth enable`",
                );
            }
            keyspace.adopt_settings(&self.taken).await?;
            if !self.left_out.is_empty() {
                output::warning(format_args!(
                    "left out: {}",
                    Vec::from_iter(self.left_out.iter().cloned()).join(", ")
                ));
            }
            if self.left_out.contains("rename-command") {
                output::warning("renamed commands keep their usual names: see `althing role deny-commands`");
            }
            for (name, user) in self.users.iter().filter(|(_, user)| !user.left_out.is_empty()) {
                output::warning(format_args!("left out for user {name}: {}", left_out(user).join("; ")));
            }
            let kept = keyspace.adopt_users(&self.users).await?;
            if kept.is_empty() {
                return Ok(());
            }
            Err(Failure::new(format_args!(
                "these users or roles exist already: {}; remove them with `althing user delete` and `althing role delete`",
                kept.join(", ")
            )))
        })
    }

    /// `channels` is the rule that every user starts with, if any.
    fn take(&mut self, directive: &Directive, channels: &str) -> Result<(), Failure> {
        match (directive.name.as_str(), &directive.values[..]) {
            ("requirepass" | "aclfile" | "acl-pubsub-default", _) => {}
            ("user", [name, rules @ ..]) => {
                let rules = Vec::from_iter(rules.iter().map(String::as_str));
                let user = RedisUser::parse(&rules, channels.eq_ignore_ascii_case("allchannels"))
                    .map_err(|why| directive.error(why))?;
                if self.users.insert(name.clone(), user).is_some() {
                    return Err(directive.error(format_args!("user {name} is defined twice")));
                }
            }
            (name, _) if Settings::has_effect(name) => {
                let mut settings = Settings::default();
                settings
                    .set(name, directive.value()?)
                    .map_err(|why| directive.error(format_args!("{name}: {why}")))?;
                self.taken.insert(name.to_owned(), settings.text(name).to_owned());
            }
            (name, _) => drop(self.left_out.insert(name.to_owned())),
        }
        Ok(())
    }

    /// As in Redis, rules for the user `default` override `requirepass`.
    fn take_password(&mut self, password: &str) -> Result<(), Failure> {
        if self.users.contains_key(RedisUser::DEFAULT) {
            self.left_out.insert("requirepass".to_owned());
        } else {
            let user = RedisUser::with_all_rights(password).map_err(Failure::new)?;
            self.users.insert(RedisUser::DEFAULT.to_owned(), user);
        }
        Ok(())
    }
}

impl Directive {
    fn error(&self, why: impl std::fmt::Display) -> Failure {
        Failure::new(format_args!("{}: line {}: {why}", self.file.display(), self.line))
    }

    fn value(&self) -> Result<&str, Failure> {
        let [value] = &self.values[..] else {
            return Err(self.error(format_args!("{} takes one value", self.name)));
        };
        Ok(value)
    }

    /// The file that it names, relative to `directory`, or else a copy beside its own file.
    fn path(&self, directory: &str) -> Result<PathBuf, Failure> {
        let named = self.file.with_file_name(directory).join(self.value()?);
        let copy = self.file.with_file_name(named.file_name().unwrap_or_default());
        let found = [&named, &copy].into_iter().find(|path| path.is_file()).cloned();
        found.ok_or_else(|| {
            self.error(format_args!("there is no file {}; copy it beside this one", named.display()))
        })
    }
}

fn read_directives(path: &Path, depth: usize) -> Result<Vec<Directive>, Failure> {
    let split = |line: &str| {
        split_words(line.as_bytes())?.into_iter().map(|word| String::from_utf8(word).ok()).collect()
    };
    let mut directives = Vec::new();
    for directive in read_lines(path, split)? {
        match directive.name.as_str() {
            "include" if depth == INCLUDE_DEPTH_MAX => {
                return Err(directive.error("includes are nested too deeply"));
            }
            "include" if directive.value()?.contains('*') => {
                return Err(directive.error("name each included file, without wildcards"));
            }
            "include" => directives.extend(read_directives(&directive.path("")?, depth + 1)?),
            _ => directives.push(directive),
        }
    }
    Ok(directives)
}

fn read_lines(path: &Path, split: fn(&str) -> Option<Vec<String>>) -> Result<Vec<Directive>, Failure> {
    let text = input::read_text_file(path, FILE_BYTES_MAX)
        .map_err(|why| Failure::new(format_args!("{}: {why}", path.display())))?;
    let text = text.replace("\r\n", "\n");
    let parse = |(line, text): (usize, &str)| {
        let place = Directive { file: path.to_owned(), line, name: String::new(), values: Vec::new() };
        let words =
            split(text).ok_or_else(|| place.error("unbalanced quotes, or escapes that are not UTF-8"))?;
        let is_name = |word: &str| word.chars().all(|it| it.is_ascii_alphanumeric() || "-_.".contains(it));
        match &words[..] {
            [name, values @ ..] if is_name(name) && !values.is_empty() => {
                Ok(Directive { name: name.to_ascii_lowercase(), values: values.to_vec(), ..place })
            }
            _ => Err(place.error("expected a name, a space and a value")),
        }
    };
    let lines = (1..).zip(text.split(['\n', '\r']).map(str::trim));
    lines.filter(|(_, text)| !text.is_empty() && !text.starts_with('#')).map(parse).collect()
}

fn left_out(user: &RedisUser) -> Vec<String> {
    user.left_out.iter().map(|(rule, why)| escape::controls(format_args!("{rule} ({why})"))).collect()
}

fn describe_users<S: serde::Serializer>(
    users: &BTreeMap<String, RedisUser>,
    out: S,
) -> Result<S::Ok, S::Error> {
    let describe =
        |user: &RedisUser| serde_json::json!({ "created": !user.is_anonymous(), "left_out": left_out(user) });
    out.collect_map(users.iter().map(|(name, user)| (name, describe(user))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_value_counts_and_no_password_is_repeated() {
        let text = "# cache\r\nmaxmemory 1gb\n MaxMemory\t2kb\nnotify-keyspace-events \"\"\nrequirepass secret\nappendonly no";
        let json = serde_json::json!(read(text).unwrap());
        assert_eq!(json["taken"], serde_json::json!({ "maxmemory": "2048", "notify-keyspace-events": "" }));
        assert_eq!(json["left_out"], serde_json::json!(["appendonly"]));
        assert_eq!(json["users"]["default"]["created"], true);
        assert!(!json.to_string().contains("secret"));
    }

    #[test]
    fn an_error_names_its_line() {
        for (text, expected) in [
            ("\nmaxmemory lots", "line 2: maxmemory"),
            ("requirepass two words", "line 1: requirepass takes one value"),
            ("include redis.conf", "line 1: includes are nested"),
            ("aclfile missing.acl", "line 1: there is no file"),
        ] {
            assert!(read(text).err().unwrap().what().contains(expected), "{text}");
        }
    }

    fn read(text: &str) -> Result<RedisConfig, Failure> {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("redis.conf");
        std::fs::write(&path, text).unwrap();
        RedisConfig::read(&path)
    }
}

//! What was set, and where: a flag wins over the configuration file, and that over a variable. Empty means unset.
//!
//! Invariants:
//! - `NoSettingIgnored`: whatever was set takes effect, or a warning or a refusal names it.
//! - `RefusalNamesSource`: every refusal names the place where the value was set.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::file::{self, File};
use super::flags::{self, Flag, Support};
use super::values;
use report::failure::Failure;
use types::ColdSort;

const CONFIG_FILE_VARIABLE: &str = "ETCD_CONFIG_FILE";

/// Where a value was set, in the order of precedence.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// In the SRV records of this domain.
    Dns(String),
    /// On the command line.
    Flag,
    /// In this configuration file.
    File(String),
    /// In the environment.
    Variable,
}

/// One value that a flag was given.
#[derive(Clone, Debug)]
pub struct Value {
    /// What it means.
    pub text: String,
    /// What version 0.1.0 took it for, which had YAML convert it and kept a variable's carriage return. Stored data may
    /// depend on that.
    pub former: String,
    /// Where it was set.
    pub source: Source,
    /// The flag, or the alias that was used.
    key: &'static str,
}

/// All settings of a server, each with its source.
#[derive(Debug, Default)]
pub struct Settings {
    /// By precedence, empty ones included.
    values: BTreeMap<&'static str, Vec<Value>>,
    /// The configuration file, if there is one.
    pub file: Option<String>,
    warnings: RefCell<Vec<String>>,
}

/// The flags and variables that a process was started with, and the path of its configuration file.
#[derive(Debug)]
pub struct Sources {
    flags: BTreeMap<&'static str, String>,
    variables: Vec<(String, String)>,
    file: Option<String>,
}

impl Sources {
    /// The settings, with the file as it is now.
    ///
    /// # Errors
    /// As [`Settings::gather`].
    pub fn gather(&self) -> Result<Settings, Failure> {
        Settings::gather(&self.flags, self.file.as_deref(), self.variables.clone())
    }
}

/// The process's environment variables.
///
/// # Errors
/// One that sets a flag is not UTF-8.
pub fn environment() -> Result<Vec<(String, String)>, Failure> {
    let mut variables = Vec::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        if value.to_str().is_none() && is_known_variable(&name) {
            return Err(Failure::new(format_args!("the value of {name} is not valid UTF-8")));
        }
        variables.push((name, value.to_string_lossy().into_owned()));
    }
    Ok(variables)
}

impl Settings {
    /// Merges flags, the configuration file and the environment.
    ///
    /// # Errors
    /// A flag that is refused, or a configuration file that cannot be read.
    pub fn gather(
        given: &BTreeMap<&'static str, String>,
        config_file: Option<&str>,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Settings, Failure> {
        let variables: BTreeMap<String, String> = variables.into_iter().collect();
        let paths =
            [config_file, variables.get(CONFIG_FILE_VARIABLE).map(|path| path.trim_end_matches('\r'))];
        let file = paths.into_iter().flatten().find(|path| !path.is_empty()).map(file::read).transpose()?;
        Settings::merge(given, &variables, file)
    }

    /// As [`gather`](Settings::gather), with the file already read.
    pub(super) fn merge(
        given: &BTreeMap<&'static str, String>,
        variables: &BTreeMap<String, String>,
        file: Option<File>,
    ) -> Result<Settings, Failure> {
        let mut settings =
            Settings { file: file.as_ref().map(|file| file.path.clone()), ..Settings::default() };
        let file = file.unwrap_or_default();
        settings.warnings.replace(file.warnings);
        for flag in flags::all() {
            let name = if let Support::Alias(name) = flag.support { name } else { flag.name };
            let values = settings.values.entry(name).or_default();
            let mut add = |text: &str, former: &str, source| {
                values.insert(
                    0,
                    Value { text: text.to_owned(), former: former.to_owned(), source, key: flag.name },
                );
            };
            if let Some(text) = given.get(flag.name) {
                add(text, text, Source::Flag);
            }
            if let Some(value) = file.values.get(flag.name) {
                add(&value.text, &value.typed, Source::File(file.path.clone()));
            }
            if let Some(text) = variables.get(&flags::variable(flag.name)) {
                // An environment file with CRLF line ends leaves the CR in the value.
                add(text.trim_end_matches('\r'), text, Source::Variable);
            }
            values.cold_sort_by(|a, b| a.source.cmp(&b.source));
        }
        flags::all().try_for_each(|flag| settings.check(flag))?;
        settings.warn_about_unknown(variables);
        Ok(settings)
    }

    /// What these settings were gathered from.
    pub fn sources(&self) -> Sources {
        let from =
            |source: Source| self.values.values().flatten().filter(move |value| value.source == source);
        Sources {
            flags: from(Source::Flag).map(|value| (value.key, value.text.clone())).collect(),
            variables: from(Source::Variable)
                .map(|value| (flags::variable(value.key), value.former.clone()))
                .collect(),
            file: self.file.clone(),
        }
    }

    /// The value that counts; `None` if the flag is not set.
    pub fn value(&self, name: &str) -> Option<&Value> {
        self.candidates(name).iter().find(|value| value.is_set())
    }

    /// Every value that the flag was given, by precedence, empty ones included.
    pub fn candidates(&self, name: &str) -> &[Value] {
        self.values.get(name).map_or(&[], Vec::as_slice)
    }

    /// The value of an offered flag, or its default.
    pub fn text(&self, name: &'static str) -> &str {
        self.value(name).map_or(default_of(name), |value| &value.text)
    }

    /// The flag's name with its source, as messages quote it.
    pub fn cite(&self, name: &'static str) -> String {
        self.value(name).map_or_else(|| format!("--{name}"), Value::cite)
    }

    /// Takes a value that DNS has given.
    pub fn discovered(&mut self, name: &'static str, text: String, domain: &str) {
        let value = Value { former: text.clone(), text, source: Source::Dns(domain.to_owned()), key: name };
        self.values.insert(name, vec![value]);
    }

    /// Notes something for the log, which starts only after the settings have been read.
    pub fn warn(&self, warning: String) {
        let mut warnings = self.warnings.borrow_mut();
        if !warnings.contains(&warning) {
            warnings.push(warning);
        }
    }

    /// What has been noted, one sentence each.
    pub fn warnings(&self) -> Vec<String> {
        self.warnings.borrow().clone()
    }

    /// A duration, raised to `min` with a warning; `None` if it is zero.
    ///
    /// # Errors
    /// It is no duration.
    pub fn duration_at_least(&self, name: &'static str, min: Duration) -> Result<Option<Duration>, Failure> {
        let duration = Some(self.duration(name)?).filter(|duration| !duration.is_zero());
        if let Some(short) = duration.filter(|duration| *duration < min) {
            self.warn(format!("{} is {short:?}: using the minimum of {min:?}", self.cite(name)));
        }
        Ok(duration.map(|duration| duration.max(min)))
    }

    /// Refuses the flag's value: `why` completes `--flag is "value", …`, and `example` is a value that works.
    pub fn invalid(&self, name: &'static str, why: impl fmt::Display, example: &str) -> Failure {
        Failure::new(format_args!("{} is {:?}, {why}", self.cite(name), self.text(name)))
            .next(format_args!("--{name}={example}"))
    }

    /// Whether a switch is on.
    ///
    /// # Errors
    /// It is neither on nor off.
    pub fn is_on(&self, name: &'static str) -> Result<bool, Failure> {
        values::boolean(self.text(name)).ok_or_else(|| self.invalid(name, "neither true nor false", "true"))
    }

    /// The value as a number between two bounds.
    ///
    /// # Errors
    /// It is not one.
    pub fn number<T: Number>(&self, name: &'static str, min: T, max: T) -> Result<T, Failure> {
        self.bounded(name, values::integer(self.text(name)), min, max)
    }

    /// As [`number`](Settings::number), where 0 stands for the default, as it does in etcd.
    ///
    /// # Errors
    /// It is not a number up to `max`.
    pub fn number_or_default(&self, name: &'static str, max: u64) -> Result<u64, Failure> {
        match self.number(name, 0, max)? {
            0 => self.bounded(name, values::integer(default_of(name)), 0, max),
            number => Ok(number),
        }
    }

    /// The value as a number of bytes between two bounds; it may have a unit.
    ///
    /// # Errors
    /// It is not one.
    pub fn size<T: Number>(&self, name: &'static str, min: T, max: T) -> Result<T, Failure> {
        let text = self.text(name);
        let with_unit = || report::size::parse(text).map(i128::from);
        let bytes = values::integer(text).map_or_else(with_unit, Ok).map_err(|error| {
            Failure::new(format_args!("{}: {error}", self.cite(name))).next(format_args!("--{name}=32MiB"))
        })?;
        self.bounded(name, Some(bytes), min, max)
    }

    /// A duration as a whole number of milliseconds between two bounds. A bare number is milliseconds.
    ///
    /// # Errors
    /// It is not one.
    pub fn millis(&self, name: &'static str, min: u64, max: u64) -> Result<u64, Failure> {
        self.whole_units(name, (1_000_000, "milliseconds"), min, max)
    }

    /// A duration as a whole number of seconds between two bounds. A bare number is seconds.
    ///
    /// # Errors
    /// It is not one.
    pub fn seconds(&self, name: &'static str, min: u64, max: u64) -> Result<u64, Failure> {
        self.whole_units(name, (1_000_000_000, "seconds"), min, max)
    }

    fn whole_units(
        &self,
        name: &'static str,
        (unit_nanos, unit): (u128, &str),
        min: u64,
        max: u64,
    ) -> Result<u64, Failure> {
        let Some(duration) = values::duration(self.text(name)) else { return self.number(name, min, max) };
        let nanos = duration.as_nanos();
        let count = u64::try_from(nanos / unit_nanos).ok();
        count.filter(|count| nanos.is_multiple_of(unit_nanos) && (min..=max).contains(count)).ok_or_else(
            || {
                self.invalid(
                    name,
                    format_args!("not a whole number of {unit} from {min} to {max}"),
                    default_of(name),
                )
            },
        )
    }

    /// The value as a duration. A bare number is seconds, except in a file, where etcd reads it as nanoseconds.
    ///
    /// # Errors
    /// It is not one.
    pub fn duration(&self, name: &'static str) -> Result<Duration, Failure> {
        let text = self.text(name);
        let is_in_file = self.value(name).is_some_and(|value| matches!(value.source, Source::File(_)));
        let nanos = values::integer(text).filter(|_| is_in_file).and_then(|nanos| i64::try_from(nanos).ok());
        let nanos = nanos.map(|nanos| Duration::from_nanos(nanos.try_into().unwrap_or(0)));
        if nanos.is_some_and(|nanos| !nanos.is_zero() && nanos < Duration::from_millis(1)) {
            self.warn(format!("{} is {text} nanoseconds: for seconds, write {text}s", self.cite(name)));
        }
        let seconds =
            || text.parse::<f64>().ok().and_then(|seconds| values::duration(&format!("{seconds}s")));
        let duration = nanos.or_else(|| values::duration(text)).or_else(seconds);
        duration.ok_or_else(|| self.invalid(name, "not a duration, such as 30, 500ms or 1h30m", "20s"))
    }

    fn bounded<T: Number>(
        &self,
        name: &'static str,
        number: Option<i128>,
        min: T,
        max: T,
    ) -> Result<T, Failure> {
        let number = number.and_then(|number| T::try_from(number).ok());
        let number = number.filter(|number| min <= *number && *number <= max);
        number.ok_or_else(|| {
            self.invalid(name, format_args!("not a number from {min} to {max}"), default_of(name))
        })
    }

    /// Refuses or warns about a flag that does not do what it was told.
    fn check(&self, flag: &Flag) -> Result<(), Failure> {
        let mut values = self.candidates(flag.name).iter().filter(|value| value.is_set());
        let Some(value) = values.next() else { return Ok(()) };
        let meaning = |text: &str| match values::boolean(text) {
            Some(is_on) if flag.switch => is_on.to_string(),
            _ => text.to_owned(),
        };
        for loser in values.filter(|other| meaning(&other.text) != meaning(&value.text)) {
            self.warn(format!("{} overrides {}, which has another value", value.cite(), loser.cite()));
        }
        match flag.support {
            Support::Ignored { actual, why } if meaning(value.text.trim()) != actual => {
                self.warn(format!("{} has no effect: {why}", value.cite()));
            }
            Support::Refused { actual, instead } if meaning(value.text.trim()) != actual => {
                return Err(Failure::new(format_args!("{}={} is not supported", value.cite(), value.text))
                    .next(instead));
            }
            _ => {}
        }
        Ok(())
    }

    fn warn_about_unknown(&self, variables: &BTreeMap<String, String>) {
        for (name, _) in variables.iter().filter(|(_, value)| !value.is_empty()) {
            let meant = match name.split_once('_') {
                Some(("ETCD", _)) if !is_known_variable(name) => {
                    flags::misspelled(name).map(|flag| flags::variable(flag.name))
                }
                // Other variables with this prefix belong to the client commands, or to Kubernetes.
                Some(("ALTHING", rest)) if is_known_variable(&format!("ETCD_{rest}")) => {
                    Some(format!("ETCD_{rest}"))
                }
                _ => continue,
            };
            let hint = meant.map(|meant| format!("; did you mean {meant}?"));
            self.warn(format!("the environment variable {name} matches no flag{}", hint.unwrap_or_default()));
        }
    }
}

/// An integer type that a setting may have.
pub trait Number: TryFrom<i128> + PartialOrd + fmt::Display {}

impl<T: TryFrom<i128> + PartialOrd + fmt::Display> Number for T {}

impl Value {
    /// The flag's name with its source, as messages quote it.
    pub fn cite(&self) -> String {
        let key = self.key;
        match &self.source {
            Source::Flag => format!("--{key}"),
            Source::Variable => format!("{} (--{key})", flags::variable(key)),
            Source::File(path) => format!("{key} in {path}"),
            Source::Dns(domain) => format!("--{key} (from DNS, {domain})"),
        }
    }

    /// Whether it is not empty.
    pub fn is_set(&self) -> bool {
        !self.text.trim().is_empty()
    }
}

fn is_known_variable(name: &str) -> bool {
    name == CONFIG_FILE_VARIABLE || flags::all().any(|flag| flags::variable(flag.name) == name)
}

/// The default of an offered flag.
pub fn default_of(name: &str) -> &'static str {
    match flags::find(name).map(|flag| &flag.support) {
        Some(Support::Offered { default, .. }) => default,
        _ => "",
    }
}

#[cfg(test)]
impl Settings {
    /// Settings from flags, variables, and the text of a file `f.yaml` unless that is empty.
    pub(super) fn of(
        flags: &[(&'static str, &str)],
        variables: &[(&str, &str)],
        file: &str,
    ) -> Result<Settings, Failure> {
        let flags = flags.iter().map(|(name, value)| (*name, (*value).to_owned())).collect();
        let variables = variables.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned()));
        let file = (!file.is_empty()).then(|| file::parse("f.yaml", file).unwrap());
        Settings::merge(&flags, &variables.collect(), file)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_flag_wins_over_the_file_and_the_file_over_a_variable_with_a_warning() {
        let variables = [("ETCD_NAME", "v"), ("ETCD_CORS", "v"), ("ETCD_DATA_DIR", "v"), ("ETCD_DEBUG", "1")];
        let settings =
            Settings::of(&[("name", "flag")], &variables, "name: f\ncors: f\ndebug: true").unwrap();
        assert_eq!(
            ["name", "cors", "data-dir", "log-level"].map(|name| settings.text(name)),
            ["flag", "f", "v", "info"]
        );
        assert_eq!(settings.cite("cors"), "cors in f.yaml");
        let expected = [
            "--name overrides name in f.yaml, which has another value",
            "--name overrides ETCD_NAME (--name), which has another value",
            "cors in f.yaml overrides ETCD_CORS (--cors), which has another value",
        ];
        assert_eq!(settings.warnings(), expected);
    }

    #[test]
    fn every_empty_value_is_unset() {
        let flags: BTreeMap<_, _> = flags::all().map(|flag| (flag.name, String::new())).collect();
        let names = flags::all().map(|flag| flags::variable(flag.name));
        let names = names.chain([CONFIG_FILE_VARIABLE, "ETCD_OTHER"].map(str::to_owned));
        let settings = Settings::gather(&flags, Some(""), names.map(|name| (name, String::new()))).unwrap();
        assert!(flags::all().all(|flag| settings.text(flag.name) == default_of(flag.name)));
        assert_eq!(settings.warnings(), [""; 0]);
        let settings = Settings::of(&[("name", "")], &[("ETCD_NAME", "v\r")], "name: ''").unwrap();
        assert_eq!(settings.text("name"), "v");
    }

    #[test]
    fn an_alias_sets_its_flag_and_is_cited_as_written() {
        let settings = Settings::of(&[("experimental-max-learners", "3")], &[], "max-learners: 2").unwrap();
        assert_eq!(settings.number("max-learners", 0, 9).unwrap(), 3);
        assert_eq!(settings.cite("max-learners"), "--experimental-max-learners");
    }

    #[test]
    fn what_is_not_offered_is_refused_by_name_with_advice() {
        let failure = Settings::of(&[], &[("ETCD_DISCOVERY", "https://x")], "").unwrap_err().to_string();
        assert!(failure.contains("ETCD_DISCOVERY (--discovery)=https://x is not supported"), "{failure}");
        assert!(failure.contains("--initial-cluster"), "{failure}");
        assert!(Settings::of(&[], &[], "discovery-config: {token: t}").is_err());
        assert!(Settings::of(&[("force-new-cluster", "T")], &[], "").is_err());
    }

    #[test]
    fn asking_for_what_happens_anyway_needs_no_warning() {
        let settings = Settings::of(&[("pre-vote", "1"), ("force-new-cluster", "False")], &[], "proxy: off");
        assert_eq!(settings.unwrap().warnings(), [""; 0]);
    }

    #[test]
    fn every_ignored_flag_gets_one_line_without_its_value() {
        for flag in flags::all().filter(|flag| matches!(flag.support, Support::Ignored { .. })) {
            let warnings = Settings::of(&[(flag.name, "secret")], &[], "").unwrap().warnings();
            assert_eq!(warnings.len(), 1, "{}", flag.name);
            assert!(warnings[0].starts_with(&format!("--{} has no effect: ", flag.name)), "{warnings:?}");
            assert!(!warnings[0].contains("secret"));
        }
    }

    #[test]
    fn a_flags_variable_with_the_prefix_of_the_client_commands_is_named() {
        let names = ["ALTHING_CONSENSUS", "ALTHING_ENDPOINTS", "ALTHING_PORT", "OTHER_NAME"];
        let variables = names.map(|name| (name.to_owned(), "vsr".to_owned()));
        assert_eq!(
            Settings::gather(&BTreeMap::new(), None, variables).unwrap().warnings(),
            ["the environment variable ALTHING_CONSENSUS matches no flag; did you mean ETCD_CONSENSUS?"]
        );
    }

    #[test]
    fn an_unknown_variable_is_named_with_the_likely_one() {
        let warnings = Settings::of(&[], &[("ETCD_DATADIR", "d")], "").unwrap().warnings();
        assert_eq!(
            warnings,
            ["the environment variable ETCD_DATADIR matches no flag; did you mean ETCD_DATA_DIR?"]
        );
    }

    #[test]
    fn a_number_out_of_bounds_is_named_with_its_bounds() {
        let settings = Settings::of(&[("election-timeout", "1s")], &[], "").unwrap();
        let failure = settings.number("election-timeout", 10, 50_000).unwrap_err().to_string();
        assert!(failure.contains("--election-timeout is \"1s\", not a number from 10 to 50000"), "{failure}");
    }

    #[test]
    fn sizes_may_have_units() {
        let size = |text| {
            let settings = Settings::of(&[("quota-backend-bytes", text)], &[], "").unwrap();
            settings.size("quota-backend-bytes", i64::MIN, i64::MAX).map_err(|failure| failure.to_string())
        };
        assert_eq!(size("512MB"), Ok(512_000_000));
        assert_eq!(size("1Gi"), Ok(1 << 30));
        assert_eq!(size("8.589934592e+09"), Ok(8 << 30));
        assert_eq!(size("-1"), Ok(-1));
        assert!(size("2XB").unwrap_err().contains("--quota-backend-bytes: unknown unit"));
    }

    #[test]
    fn a_duration_without_a_unit_is_nanoseconds_only_in_a_file() {
        let name = "grpc-keepalive-timeout";
        let in_file = Settings::of(&[], &[], "grpc-keepalive-timeout: 5000000000").unwrap();
        assert_eq!(in_file.duration(name).unwrap(), Duration::from_secs(5));
        let flag = Settings::of(&[(name, "5")], &[], "").unwrap();
        assert_eq!(flag.duration(name).unwrap(), Duration::from_secs(5));
    }

    #[test]
    fn a_number_of_milliseconds_may_have_a_unit() {
        let name = "election-timeout";
        let millis = |text| Settings::of(&[(name, text)], &[], "").unwrap().millis(name, 10, 50_000).ok();
        assert_eq!(["1500", "1.5s", "1500ms"].map(millis), [Some(1500); 3]);
        assert_eq!(["1m", "10.5ms", "-1s", "soon"].map(millis), [None; 4]);
    }
}

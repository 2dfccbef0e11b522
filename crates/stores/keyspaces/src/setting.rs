//! The options that a model's keyspaces take.

use std::collections::BTreeMap;

use keyspace_catalog::memory_only::{is_memory_only, is_recorded_option};
use keyspace_catalog::ports::is_port_option;
use keyspace_catalog::{SYSTEM, Spec};

use crate::model::{QUOTA_OPTION, RESTORING_OPTION};

/// One option of a model.
#[derive(Clone, Copy, Debug)]
pub struct Setting {
    /// Its name in the catalog.
    pub name: &'static str,
    /// What it can be.
    pub values: Values,
}

/// The values of a [`Setting`].
#[derive(Clone, Copy, Debug)]
pub enum Values {
    /// A positive number of this unit.
    Number(&'static str),
    /// One of these words. The first is the default.
    OneOf(&'static [&'static str]),
    /// Text in this form, which the model checks.
    Text(&'static str),
}

/// The options as anybody may see them. One that holds hashes of passwords must have `digest` in its name.
pub fn hide_secrets<V: Clone + From<String>>(options: &BTreeMap<String, V>) -> BTreeMap<String, V> {
    let shown = |name: &str, value: &V| {
        if name.contains("digest") { "(hidden)".to_owned().into() } else { value.clone() }
    };
    options.iter().map(|(name, value)| (name.clone(), shown(name, value))).collect()
}

impl Setting {
    /// The keyspace's size limit.
    pub const QUOTA: Setting = Setting { name: QUOTA_OPTION, values: Values::Number("bytes") };

    /// Checks that each option of `spec` is among `settings`, with a valid value. Those for ports are left to the catalog.
    ///
    /// # Errors
    /// What is wrong, for the operator.
    pub fn check_all(settings: &[Setting], spec: &Spec) -> Result<(), String> {
        let options =
            spec.options.iter().filter(|(name, _)| spec.name != SYSTEM || *name != RESTORING_OPTION);
        let options = options.filter(|(name, _)| !is_port_option(name));
        for (name, value) in
            options.filter(|(name, _)| !(is_recorded_option(name) && is_memory_only(&spec.options)))
        {
            let Some(setting) = settings.iter().find(|setting| setting.name == name) else {
                let known = match &settings.iter().map(|setting| setting.name).collect::<Vec<_>>()[..] {
                    [] => "it has none".to_owned(),
                    [only] => format!("its only option is {only}"),
                    [others @ .., last] => format!("its options are {} and {last}", others.join(", ")),
                };
                return Err(format!("the model {} has no option {name:?}; {known}", spec.model));
            };
            if !setting.values.include(value) {
                return Err(format!("{name} must be {}, not {value:?}", setting.values));
            }
        }
        Ok(())
    }
}

impl Values {
    fn include(self, value: &str) -> bool {
        match self {
            Values::Number(_) => value.parse::<i64>().is_ok_and(|number| number > 0),
            Values::OneOf(words) => words.contains(&value),
            Values::Text(_) => true,
        }
    }
}

impl std::fmt::Display for Values {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Values::Number(unit) => write!(f, "a positive number of {unit}"),
            Values::OneOf(words) => f.write_str(&words.join(" or ")),
            Values::Text(form) => f.write_str(form),
        }
    }
}

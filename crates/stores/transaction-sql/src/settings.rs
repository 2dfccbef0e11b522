//! The settings of a database resource.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const POOL_SIZE_MAX: u32 = 1024;
const MAX_AGE_SECONDS_MAX: u32 = 86_400;

/// How the coordinator uses a database.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "DatabaseSettings")]
pub struct Settings {
    /// The most connections that run statements.
    pub pool_size: u32,
    /// The most connections that scan, recover, and finish enlisted branches.
    pub recovery_pool_size: u32,
    /// A connection is closed after its first transaction beyond this age.
    pub max_age_seconds: u32,
    /// Whether the database may round a parameter to fit its column.
    pub allow_rounding: bool,
    /// Whether applications' sessions are left unmarked, and so keep their locks after a time-out.
    // It needs no cluster version: earlier releases ignore it, and leave all sessions alone.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub leave_sessions: bool,
}

/// The settings to change. A new resource has the defaults, and a replaced one keeps its own.
#[derive(Clone, Copy, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, expecting = "an object")]
#[schemars(rename = "DatabaseSettingsChange")]
pub struct SettingsChange {
    #[schemars(range(min = 1, max = POOL_SIZE_MAX))]
    pool_size: Option<u32>,
    #[schemars(range(min = 1, max = POOL_SIZE_MAX))]
    recovery_pool_size: Option<u32>,
    #[schemars(range(min = 1, max = MAX_AGE_SECONDS_MAX))]
    max_age_seconds: Option<u32>,
    allow_rounding: Option<bool>,
    leave_sessions: Option<bool>,
}

impl Settings {
    /// For a new resource.
    pub const DEFAULT: Settings = Settings {
        pool_size: 40,
        recovery_pool_size: 8,
        max_age_seconds: 1800,
        allow_rounding: false,
        leave_sessions: false,
    };

    /// For a resource that cluster version 1 registered.
    pub const LEGACY: Settings = Settings { allow_rounding: true, ..Settings::DEFAULT };

    /// The settings after a change. The error names a value that is out of range.
    pub fn changed(self, change: SettingsChange) -> Result<Settings, String> {
        let pick = |what: &str, new: Option<u32>, old, max| {
            let value = new.unwrap_or(old);
            (1..=max)
                .contains(&value)
                .then_some(value)
                .ok_or_else(|| format!("{what} must be between 1 and {max}"))
        };
        Ok(Settings {
            pool_size: pick("the pool size", change.pool_size, self.pool_size, POOL_SIZE_MAX)?,
            recovery_pool_size: pick(
                "the recovery pool size",
                change.recovery_pool_size,
                self.recovery_pool_size,
                POOL_SIZE_MAX,
            )?,
            max_age_seconds: pick(
                "the maximum age in seconds",
                change.max_age_seconds,
                self.max_age_seconds,
                MAX_AGE_SECONDS_MAX,
            )?,
            allow_rounding: change.allow_rounding.unwrap_or(self.allow_rounding),
            leave_sessions: change.leave_sessions.unwrap_or(self.leave_sessions),
        })
    }
}

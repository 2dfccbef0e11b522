//! The settings of the client port, and the limits and logins that all APIs share.

use std::time::Duration;

use serving::client_port::PortSettings;
use serving::http::{AllowList, Keepalive};

use super::settings::{Settings, default_of};
use super::url::Url;
use report::failure::Failure;

const ADVERTISE: &str = "advertise-client-urls";
/// etcd's default quota of the state's size, bytes.
const QUOTA_BYTES_DEFAULT: u64 = 2 << 30;
/// A request larger than this would not fit a peer's frame, bytes.
const REQUEST_BYTES_MAX: usize = 64 << 20;
/// grpc-go's lower bound of the time between pings.
const KEEPALIVE_INTERVAL_MIN: Duration = Duration::from_secs(1);
/// A shorter wait would drop healthy clients. It comes from a number of seconds that is read as nanoseconds.
const KEEPALIVE_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// What every API of a member goes by.
#[derive(Clone, Debug)]
pub struct ApiSettings {
    /// The client port. The ports of keyspaces take their timeouts from it.
    pub port: PortSettings,
    /// The largest request that may be written to an etcd keyspace (`--max-request-bytes`).
    pub max_request_bytes: usize,
    /// The quota of a keyspace without one of its own; 0 is none (`--quota-backend-bytes`).
    pub quota_bytes: u64,
    /// How long a token is valid after its last use (`--auth-token-ttl`).
    pub auth_token_ttl: Duration,
    /// How slow it is to hash a password: each step doubles the time (`--bcrypt-cost`).
    pub bcrypt_cost: u32,
}

impl ApiSettings {
    pub(crate) fn from_settings(settings: &Settings) -> Result<ApiSettings, Failure> {
        let token_ttl_seconds = |settings: &Settings| settings.seconds("auth-token-ttl", 0, u32::MAX.into());
        Ok(ApiSettings {
            port: port(settings)?,
            max_request_bytes: settings.size("max-request-bytes", 1, REQUEST_BYTES_MAX)?,
            quota_bytes: quota(settings)?,
            auth_token_ttl: Duration::from_secs(match token_ttl_seconds(settings)? {
                0 => token_ttl_seconds(&Settings::default())?,
                seconds => seconds,
            }),
            bcrypt_cost: bcrypt_cost(settings)?,
        })
    }
}

fn port(settings: &Settings) -> Result<PortSettings, Failure> {
    let mut http = PortSettings::default().http;
    match settings.number("max-concurrent-streams", 0, u32::MAX)? {
        0 => {}
        streams => http.max_concurrent_streams = streams,
    }
    http.keepalive = keepalive(settings)?;
    http.ping_interval_min = settings.duration_at_least("grpc-keepalive-min-time", Duration::ZERO)?;
    // No other site can have these names, so a browser may use them.
    let own = match settings.text(ADVERTISE) {
        "" => Vec::new(),
        urls => Url::parse_list(urls, &settings.cite(ADVERTISE))?,
    };
    Ok(PortSettings {
        http,
        certificates_name_users: settings.is_on("client-cert-auth")?,
        origins: AllowList::parse(settings.text("cors")),
        hosts: AllowList::parse(settings.text("host-whitelist")).naming(own.iter().map(Url::host)),
    })
}

/// As in etcd, a zero in either flag turns pings off.
fn keepalive(settings: &Settings) -> Result<Option<Keepalive>, Failure> {
    let interval = settings.duration_at_least("grpc-keepalive-interval", KEEPALIVE_INTERVAL_MIN)?;
    let timeout = settings.duration_at_least("grpc-keepalive-timeout", KEEPALIVE_TIMEOUT_MIN)?;
    Ok(interval.zip(timeout).map(|(interval, timeout)| Keepalive { interval, timeout }))
}

/// As in etcd, a cost that bcrypt does not have is replaced by the default.
fn bcrypt_cost(settings: &Settings) -> Result<u32, Failure> {
    let name = "bcrypt-cost";
    let cost = settings.number(name, 0, u32::MAX)?;
    if (4..=31).contains(&cost) {
        return Ok(cost);
    }
    settings.warn(format!("{} is not from 4 to 31: using {}", settings.cite(name), default_of(name)));
    Settings::default().number(name, 0, u32::MAX)
}

/// 0 if there is none.
fn quota(settings: &Settings) -> Result<u64, Failure> {
    Ok(match settings.size("quota-backend-bytes", i64::MIN, i64::MAX)? {
        0 => QUOTA_BYTES_DEFAULT,
        bytes => u64::try_from(bytes).unwrap_or(0),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(flags: &[(&'static str, &str)]) -> Result<ApiSettings, String> {
        ApiSettings::from_settings(&Settings::of(flags, &[], "").unwrap())
            .map_err(|failure| failure.to_string())
    }

    #[test]
    fn the_defaults_are_etcds_except_for_cors_and_zero_asks_for_them() {
        let expected = ApiSettings {
            port: PortSettings {
                origins: AllowList::parse(""),
                hosts: AllowList::parse("*"),
                ..PortSettings::default()
            },
            max_request_bytes: 1536 * 1024,
            quota_bytes: QUOTA_BYTES_DEFAULT,
            auth_token_ttl: Duration::from_secs(300),
            bcrypt_cost: 10,
        };
        assert_eq!(format!("{:?}", config(&[]).unwrap()), format!("{expected:?}"));
        let zeros = ["quota-backend-bytes", "max-concurrent-streams", "auth-token-ttl", "bcrypt-cost"];
        assert_eq!(format!("{:?}", config(&zeros.map(|name| (name, "0"))).unwrap()), format!("{expected:?}"));
    }

    #[test]
    fn keepalives_have_a_floor_and_can_be_turned_off() {
        let keepalive = |interval, timeout| {
            config(&[("grpc-keepalive-interval", interval), ("grpc-keepalive-timeout", timeout)])
                .unwrap()
                .port
                .http
                .keepalive
        };
        let second = Duration::from_secs(1);
        assert_eq!(keepalive("1ms", "3s"), Some(Keepalive { interval: second, timeout: 3 * second }));
        assert_eq!((keepalive("0", "3s"), keepalive("5s", "0s")), (None, None));
    }

    #[test]
    fn a_negative_quota_is_no_quota() {
        assert_eq!(config(&[("quota-backend-bytes", "-1")]).unwrap().quota_bytes, 0);
    }
}

//! `--listen gateway=ADDRESS` and the `--gateway-*` flags: a gateway inside a member.

use std::net::{SocketAddr, TcpListener};
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use config::ports::Ports;
use config::settings::Settings;
use config::values;
use encryption::{KeyError, Keyring};
use gateway_proxy::route::FAMILIES;
use gateway_proxy::{AccessLogTarget, Acme, Listener, Sites, SnapshotFile, WebOptions};
use report::failure::Failure;
use service_kit::AllowList;
use tls::Tls;
use tls::rustls::ServerConfig;

/// Its name in `--listen`.
pub const NAME: &str = "gateway";
/// The gateway's copy of routes and instances, in the data directory.
const SNAPSHOT_FILE: &str = "gateway-snapshot.json";
/// The most worker threads.
pub const THREADS_MAX: u16 = 256;

/// An address on which a gateway listens.
#[derive(Clone, Debug)]
pub struct GatewayPort {
    /// `HOST:PORT`, perhaps with `/ipv4` or `/ipv6` after it.
    pub address: String,
    /// That address, if it is for its own family alone. Otherwise `0.0.0.0` and `[::]` take both.
    one_family: Option<SocketAddr>,
    /// Whether it was given with `tls://`.
    pub is_secure: bool,
    tcp_route: Option<String>,
    name: Option<String>,
}

/// The `--gateway-*` flags.
#[derive(Clone, Debug)]
pub struct GatewaySettings {
    /// The ports of TCP routes.
    pub tcp: Vec<GatewayPort>,
    /// Its worker threads.
    pub threads: NonZero<usize>,
    /// The zone whose instances it prefers.
    pub zone: Option<String>,
    /// Where requests are logged.
    pub access_log: Option<AccessLogTarget>,
    /// The peers whose forwarding headers are trusted.
    pub trusted_proxies: AllowList,
    /// The peers that send a PROXY protocol header.
    pub proxy_protocol: AllowList,
    /// Where the certificates of sites come from.
    pub sites: Sites,
    /// TLS towards backends.
    pub backend_tls: tls::Options,
    /// Its copy of routes and instances.
    pub snapshot_file: SnapshotFile,
    /// Its name, and what routes may use of its machine.
    pub web: WebOptions,
}

/// The gateway's snapshot in a data directory.
pub fn snapshot_file(data_dir: &Path, keys: Option<Keyring>) -> SnapshotFile {
    SnapshotFile { path: data_dir.join(SNAPSHOT_FILE), keys }
}

/// Brings a snapshot under the current key. A member does so even without a gateway, because it may have had one.
///
/// # Errors
/// Its key is missing, or it cannot be replaced.
pub fn prepare_snapshot(file: &SnapshotFile) -> Result<(), Failure> {
    file.bring_under_key().map_err(|error| match error.downcast::<KeyError>() {
        Ok(key) => {
            Failure::new(key).next("if the key is lost, remove that file: it is only a copy of the routes")
        }
        Err(error) => Failure::new(format_args!("cannot encrypt {}: {error}", file.path.display())),
    })
}

/// Reads the flags for the certificates of sites.
fn sites(settings: &Settings) -> Result<Sites, Failure> {
    const DIRECTORY: &str = "gateway-acme-directory";
    let text = |flag| Some(settings.text(flag).trim()).filter(|text| !text.is_empty());
    let directory = text(DIRECTORY).map(gateway_proxy::route::check_url).transpose();
    let directory =
        directory.map_err(|why| Failure::new(format_args!("{}: {why}", settings.cite(DIRECTORY))))?;
    let (email, ca_file) =
        (text("gateway-acme-email").map(str::to_owned), text("gateway-acme-ca-file").map(PathBuf::from));
    if directory.is_none() && (email.is_some() || ca_file.is_some()) {
        return Err(Failure::new(format_args!(
            "--gateway-acme-email and --gateway-acme-ca-file need --{DIRECTORY}"
        )));
    }
    Ok(Sites {
        cert_dir: text("gateway-cert-dir").map(PathBuf::from),
        acme: directory.map(|directory| Acme { directory, email, ca_file }),
    })
}

/// Reads the flags for a gateway as a web server. Bodies are buffered beside the snapshot unless a flag says otherwise.
fn web(settings: &Settings, snapshot_file: &SnapshotFile) -> Result<WebOptions, Failure> {
    let text = |flag| Some(settings.text(flag).trim()).filter(|text| !text.is_empty());
    let refuse = |flag, why: String| Failure::new(format_args!("{}: {why}", settings.cite(flag)));
    let paths =
        values::list(settings.text("gateway-allow-paths")).map(allowed_path).collect::<Result<_, _>>();
    let idle = settings.duration_at_least("gateway-client-idle-timeout", Duration::from_secs(1))?;
    Ok(WebOptions {
        name: text("gateway-name")
            .map(gateway_proxy::route::check_name)
            .transpose()
            .map_err(|why| refuse("gateway-name", why))?,
        allowed_paths: paths.map_err(|why| refuse("gateway-allow-paths", why))?,
        buffer_dir: text("gateway-buffer-dir")
            .map(Path::new)
            .or(snapshot_file.path.parent())
            .map(Path::to_owned),
        buffer_bytes: settings.size("gateway-buffer-size", 0, u64::MAX)?,
        client_idle_timeout: idle.unwrap_or(WebOptions::default().client_idle_timeout),
        wildcard_fallback: settings.is_on("gateway-wildcard-fallback")?,
    })
}

/// Reads an entry of `--allow-paths`.
///
/// # Errors
/// It is not absolute.
pub fn allowed_path(text: &str) -> Result<PathBuf, String> {
    Some(PathBuf::from(text.trim()))
        .filter(|path| path.is_absolute())
        .ok_or_else(|| format!("{text:?} is not an absolute path"))
}

impl GatewayPort {
    /// Reads `HOST:PORT` or `tls://HOST:PORT`, perhaps after `NAME=`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn http(text: &str) -> Result<GatewayPort, String> {
        let Some((name, address)) = text.trim().split_once('=') else { return GatewayPort::unnamed(text) };
        let name =
            gateway_proxy::route::check_name(name).map_err(|why| format!("invalid listener name: {why}"))?;
        Ok(GatewayPort { name: Some(name), ..GatewayPort::unnamed(address)? })
    }

    fn unnamed(text: &str) -> Result<GatewayPort, String> {
        let (is_secure, address) = match text.trim().split_once("://") {
            None => (false, text.trim()),
            Some(("http" | "tcp", address)) => (false, address),
            Some(("tls" | "https", address)) => (true, address),
            Some((scheme, _)) => return Err(format!("unknown scheme {scheme}://")),
        };
        let with_family = |(family, is_ipv6)| Some((address.strip_suffix(family)?, is_ipv6));
        let one_family =
            FAMILIES.into_iter().zip([false, true]).find_map(with_family).map(|(bare, is_ipv6)| {
                let parsed = bare
                    .parse::<SocketAddr>()
                    .ok()
                    .filter(|bare| bare.is_ipv6() == is_ipv6 && bare.port() > 0);
                parsed.ok_or(
                    "expected an address of that family and a port, as in 0.0.0.0:80/ipv4 or [::]:80/ipv6",
                )
            });
        let one_family = one_family.transpose()?;
        if one_family.is_none()
            && !address
                .rsplit_once(':')
                .is_some_and(|(host, port)| !host.is_empty() && port.parse::<NonZero<u16>>().is_ok())
        {
            return Err("expected HOST:PORT, with a port from 1 to 65535".to_owned());
        }
        Ok(GatewayPort { address: address.to_owned(), one_family, is_secure, tcp_route: None, name: None })
    }

    /// Reads `ROUTE=ADDRESS`.
    ///
    /// # Errors
    /// What is wrong with it.
    pub fn tcp(text: &str) -> Result<GatewayPort, String> {
        let (route, address) = text.trim().split_once('=').ok_or("expected ROUTE=HOST:PORT")?;
        let route =
            gateway_proxy::route::check_name(route).map_err(|why| format!("invalid route name: {why}"))?;
        Ok(GatewayPort { tcp_route: Some(route), ..GatewayPort::unnamed(address)? })
    }

    /// Binds each address of the host, unless another process has passed on its sockets as `inherited`.
    ///
    /// # Errors
    /// One cannot be bound, or TLS is asked for and there is no certificate; `tls_advice` says how to give one.
    pub fn bind(
        &self,
        tls: Option<&Arc<Tls<ServerConfig>>>,
        sites: &Sites,
        tls_advice: &str,
        inherited: Vec<TcpListener>,
    ) -> Result<Vec<Listener>, Failure> {
        if self.is_secure && tls.is_none() && !sites.has_source() {
            return Err(
                Failure::new(format_args!("tls://{} needs a certificate", self.address)).next(tls_advice)
            );
        }
        let sockets = match self.one_family {
            _ if !inherited.is_empty() => Ok(vec![inherited]),
            Some(address) => gateway_proxy::bind_one_family(address).map(|socket| vec![vec![socket]]),
            None => node::bind_tcp(std::slice::from_ref(&self.address), false).map_err(|error| error.source),
        };
        let sockets = sockets.map_err(|error| {
            Failure::new(format_args!("cannot listen on {}: {error}", self.address))
                .next("use an address of this machine and a free port")
        })?;
        let listener = |socket| Listener {
            socket,
            is_secure: self.is_secure,
            tls: tls.filter(|_| self.is_secure).cloned(),
            tcp_route: self.tcp_route.clone(),
            name: self.name.clone(),
        };
        Ok(sockets.into_iter().flatten().map(listener).collect())
    }
}

impl GatewaySettings {
    /// # Errors
    /// A value cannot be read, or needs another flag.
    pub fn from_settings(
        settings: &Settings,
        ports: &Ports,
        snapshot_file: SnapshotFile,
    ) -> Result<GatewaySettings, Failure> {
        let refuse =
            |flag, why: &dyn std::fmt::Display| Failure::new(format_args!("{}: {why}", settings.cite(flag)));
        let text = |flag| Some(settings.text(flag).trim()).filter(|text| !text.is_empty());
        let tcp =
            values::list(settings.text("gateway-tcp")).map(GatewayPort::tcp).collect::<Result<Vec<_>, _>>();
        let tcp = tcp.map_err(|why| refuse("gateway-tcp", &why).next("--gateway-tcp db=127.0.0.1:5432"))?;
        if !tcp.is_empty() && ports.listen.iter().all(|port| port.name != NAME) {
            return Err(
                refuse("gateway-tcp", &"this member runs no gateway").next("--listen gateway=127.0.0.1:8080")
            );
        }
        let backend_tls = tls::Options {
            trusted_ca_file: text("gateway-backend-ca-file").map(PathBuf::from),
            cert_file: text("gateway-backend-cert-file").map(PathBuf::from),
            key_file: text("gateway-backend-key-file").map(PathBuf::from),
            ..tls::Options::default()
        };
        if backend_tls.cert_file.is_some() != backend_tls.key_file.is_some() {
            return Err(Failure::new(
                "--gateway-backend-cert-file and --gateway-backend-key-file need each other",
            ));
        }
        let half_the_cpus = || NonZero::new(std::thread::available_parallelism().ok()?.get() / 2);
        let threads = NonZero::new(settings.number("gateway-threads", 0, usize::from(THREADS_MAX))?);
        let trusted_proxies = settings.text("gateway-trusted-proxies").parse::<AllowList>();
        Ok(GatewaySettings {
            tcp,
            threads: threads.or_else(half_the_cpus).unwrap_or(NonZero::<usize>::MIN),
            zone: text("gateway-zone").map(str::to_owned),
            access_log: text("gateway-access-log").map(|path| AccessLogTarget::new(path.into())),
            trusted_proxies: trusted_proxies.map_err(|error| refuse("gateway-trusted-proxies", &error))?,
            backend_tls,
            proxy_protocol: settings
                .text("gateway-proxy-protocol")
                .parse::<AllowList>()
                .map_err(|error| refuse("gateway-proxy-protocol", &error))?,
            sites: sites(settings)?,
            web: web(settings, &snapshot_file)?,
            snapshot_file,
        })
    }
}

//! nginx and HAProxy as plain keep-alive proxies, which add no header and write no log, and another nginx as the backend of all.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::Context;
use cluster::http::call;
use cluster::process::Process;
use cluster::{free_ports, wait};

const NGINX: &str = "/usr/sbin/nginx";
const HAPROXY: &str = "/usr/sbin/haproxy";
const BODY_BYTES: usize = 100;

/// A process under measurement.
pub struct Proxy {
    pub name: String,
    pub port: u16,
    pub pid: u32,
}

pub struct Rivals {
    pub nginx: Proxy,
    pub haproxy: Proxy,
    pub origin_port: u16,
    _processes: [Process; 3],
}

impl Rivals {
    pub fn start(dir: &Path, idle_connections: u32) -> anyhow::Result<Rivals> {
        let ports = free_ports(2)?;
        let ((origin_port, nginx_port), (haproxy_port, _)) = (ports[0], ports[1]);
        let connections = idle_connections + 1_000;
        let body = "x".repeat(BODY_BYTES);
        let origin = format!("server {{ listen 127.0.0.1:{origin_port}; return 200 {body}; }}");
        let proxy = format!(
            "upstream origin {{ server 127.0.0.1:{origin_port}; keepalive 128; keepalive_requests 1000000000; }}
             server {{
                 listen 127.0.0.1:{nginx_port};
                 location / {{ proxy_pass http://origin; proxy_http_version 1.1; proxy_set_header Connection \"\"; }}
             }}"
        );
        let processes = [
            start_nginx(&dir.join("origin"), connections, &origin)?,
            start_nginx(&dir.join("nginx"), connections, &proxy)?,
            start_haproxy(dir, connections, haproxy_port, origin_port)?,
        ];
        for port in [nginx_port, haproxy_port] {
            wait::until("nginx and HAProxy forward", || Ok(call(port, "GET /", "").is_ok()))?;
        }
        Ok(Rivals {
            nginx: Proxy { name: versioned("nginx", NGINX)?, port: nginx_port, pid: processes[1].id() },
            haproxy: Proxy {
                name: versioned("HAProxy", HAPROXY)?,
                port: haproxy_port,
                pid: processes[2].id(),
            },
            origin_port,
            _processes: processes,
        })
    }
}

impl Proxy {
    /// User and system time of all threads, or of those with this name.
    pub fn cpu_time(&self, thread: Option<&str>) -> anyhow::Result<Duration> {
        let mut nanoseconds = 0;
        for task in fs::read_dir(format!("/proc/{}/task", self.pid))? {
            let path = task?.path();
            let name = fs::read_to_string(path.join("comm")).unwrap_or_default();
            // The runtime's helper threads come and go, which would make the sum fall.
            if thread.map_or(!name.starts_with("tokio"), |thread| name.trim() == thread) {
                let statistics = fs::read_to_string(path.join("schedstat"))?;
                nanoseconds += statistics.split(' ').next().context("an empty schedstat")?.parse::<u64>()?;
            }
        }
        Ok(Duration::from_nanos(nanoseconds))
    }

    pub fn resident_bytes(&self) -> anyhow::Result<u64> {
        let status = fs::read_to_string(format!("/proc/{}/status", self.pid))?;
        let kibibytes = status.lines().find_map(|line| line.strip_prefix("VmRSS:")).context("no VmRSS")?;
        Ok(kibibytes.trim_end_matches("kB").trim().parse::<u64>()? * 1024)
    }
}

fn start_nginx(dir: &Path, connections: u32, servers: &str) -> anyhow::Result<Process> {
    fs::create_dir_all(dir)?;
    let temporary =
        ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
    let config = format!(
        "daemon off; master_process off; pid nginx.pid; error_log stderr crit;
         events {{ worker_connections {connections}; }}
         http {{ access_log off; keepalive_requests 1000000000; {} {servers} }}",
        temporary.join(" ")
    );
    fs::write(dir.join("nginx.conf"), config)?;
    Process::start(Command::new(NGINX).arg("-p").arg(dir).args(["-c", "nginx.conf", "-e", "stderr"]))
}

fn start_haproxy(dir: &Path, connections: u32, port: u16, origin_port: u16) -> anyhow::Result<Process> {
    let config = format!(
        "global\n nbthread 1\n maxconn {connections}\n\
         defaults\n mode http\n timeout connect 5s\n timeout client 60s\n timeout server 60s\n http-reuse always\n\
         listen proxy\n bind 127.0.0.1:{port}\n server origin 127.0.0.1:{origin_port}\n"
    );
    let path = dir.join("haproxy.cfg");
    fs::write(&path, config)?;
    Process::start(Command::new(HAPROXY).args(["-db", "-f"]).arg(path).stdout(Stdio::null()))
}

/// The name with the first version number that the program prints.
fn versioned(name: &str, program: &str) -> anyhow::Result<String> {
    let output = Command::new(program).arg("-v").output()?;
    let text = String::from_utf8([output.stdout, output.stderr].concat())?;
    let version =
        text.split([' ', '/', '-', '\n']).find(|word| word.starts_with(|first: char| first.is_ascii_digit()));
    Ok(format!("{name} {}", version.unwrap_or_default()))
}

//! A site for gateways to forward to, and a stand-alone gateway in front of it.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::thread;

use anyhow::{Context, ensure};
use cluster::process::Logged;
use cluster::wait::eventually;
use cluster::{Cluster, free_port};
use rustix::process::Signal;

use crate::clients::http;
use crate::traffic::Traffic;

const BACKENDS: usize = 2;

/// Starts the site's backends, which run until this process ends, and adds their routes. One has the defaults of a route from nginx.
pub fn add_site(cluster: &Cluster) -> anyhow::Result<()> {
    let admin = cluster.admin();
    for _ in 0..BACKENDS {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let port = listener.local_addr()?.port();
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                thread::spawn(move || answer(&stream));
            }
        });
        eventually(|| {
            admin.run(&format!("service register web --id {port} --address 127.0.0.1 --port {port}"))
        })?;
    }
    for route in ["search --path /search --defaults nginx", "web"] {
        eventually(|| admin.run(&format!("route add {route} --host web.test --service web")))?;
    }
    Ok(())
}

/// Sends the site's traffic through `althing gateway`. etcd's clients go through it too, for HTTP/2.
pub fn run_standalone(cluster: &Cluster, traffic: Traffic) -> anyhow::Result<()> {
    let (admin, address) = (cluster.admin(), SocketAddr::from((Ipv4Addr::LOCALHOST, free_port()?)));
    admin.run(&format!("route add etcd --backends {}", cluster.addresses("default")[0]))?;
    let mut command = admin.command(&format!("gateway --listen={address} --allow-outbound=127.0.0.1"));
    let mut gateway = Logged::start(command.current_dir(cluster.dir()))?;
    traffic.scaled(5.0).run("stand-alone gateway", &[address], http::site).with_context(|| gateway.said())?;
    traffic.scaled(0.25).run_etcd(cluster.program(), &[address]).with_context(|| gateway.said())?;
    gateway.signal(Signal::TERM)?;
    let status = gateway.wait()?;
    ensure!(status.success(), "the gateway ended with {status}:\n{}", gateway.said());
    Ok(())
}

/// Answers requests until the gateway closes the connection.
fn answer(mut stream: &TcpStream) -> anyhow::Result<()> {
    stream.set_nodelay(true)?;
    let (mut reader, mut line, mut length) = (BufReader::new(stream), String::new(), 0);
    while reader.read_line(&mut line)? > 0 {
        if line == "\r\n" {
            reader.read_exact(&mut vec![0; std::mem::take(&mut length)])?;
            let size = 1 << rand::random_range(4..14);
            let head = format!(
                "HTTP/1.1 200 OK\r\nServer: site\r\nContent-Type: text/html\r\nContent-Length: {size}"
            );
            stream.write_all(
                format!("{head}\r\nConnection: keep-alive\r\n\r\n{}", "p".repeat(size)).as_bytes(),
            )?;
        } else if let Some((name, value)) = line.split_once(':')
            && name.eq_ignore_ascii_case("content-length")
        {
            length = value.trim().parse()?;
        }
        line.clear();
    }
    Ok(())
}

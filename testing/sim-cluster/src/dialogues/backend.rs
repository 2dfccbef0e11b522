//! An HTTP/1.1 service for gateways, health checks and coordinators to call.
//!
//! It answers `call K` for the Kth request of a path, followed by the request. Segments of the path change that: a number is the
//! status, `flaky` fails the first call, `slow` delays it, and `cached` may be cached. After 101 it echoes bytes.
//! An `abort` always succeeds, since a refusal would mean that the participant has committed.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::{sleep, spawn};
use std::time::Duration;

use types::sync::lock;

pub struct Backend {
    pub port: u16,
    paths: Mutex<Vec<String>>,
}

impl Backend {
    pub fn start() -> io::Result<Arc<Backend>> {
        let listener = TcpListener::bind((sim_env::CONTROLLER_IP, 0))?;
        let backend = Arc::new(Backend { port: listener.local_addr()?.port(), paths: Mutex::default() });
        let shared = backend.clone();
        spawn(move || {
            for stream in listener.incoming().flatten() {
                let backend = shared.clone();
                spawn(move || backend.serve(&stream));
            }
        });
        Ok(backend)
    }

    /// The paths below `/name/` that were asked for, in the order of their first calls.
    pub fn calls(&self, name: &str) -> String {
        let (paths, prefix) = (lock(&self.paths), format!("/{name}/"));
        let first = paths.iter().enumerate().filter(|(index, path)| !paths[..*index].contains(path));
        Vec::from_iter(first.filter_map(|(_, path)| path.strip_prefix(&prefix))).join(" ")
    }

    fn serve(&self, mut stream: &TcpStream) -> io::Result<()> {
        let mut reader = BufReader::new(stream);
        loop {
            let head = Vec::from_iter(
                reader.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()),
            );
            let head = head.join("\n").to_ascii_lowercase();
            let Some(path) = head.split([' ', '?']).nth(1) else { return Ok(()) };
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = String::new();
            reader.by_ref().take(length.unwrap_or(0)).read_to_string(&mut body)?;
            let call = self.record(path);
            if call == 1 && path.contains("/slow") {
                sleep(Duration::from_secs(1));
            }
            let usual = if call == 1 && path.contains("/flaky") { 503 } else { 200 };
            let status = path
                .split('/')
                .find_map(|segment| segment.parse().ok())
                .filter(|_| !path.ends_with("/abort"))
                .unwrap_or(usual);
            if status == 101 {
                stream.write_all(b"HTTP/1.1 101 -\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n")?;
                return io::copy(&mut reader, &mut stream).map(drop);
            }
            let caching = if path.contains("/cached") {
                "Cache-Control: max-age=60\r\nETag: \"1\"\r\nVary: Accept\r\n"
            } else {
                ""
            };
            let body = format!("call {call} {head} {body}");
            let head = format!(
                "HTTP/1.1 {status} -\r\nContent-Type: text/plain\r\nContent-Length: {}\r\n{caching}\r\n",
                body.len()
            );
            stream.write_all((head + &body).as_bytes())?;
        }
    }

    fn record(&self, path: &str) -> usize {
        let mut paths = lock(&self.paths);
        paths.push(path.to_owned());
        paths.iter().filter(|it| *it == path).count()
    }
}

//! An HTTP participant that votes yes and then does not commit.

use std::io::{self, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// It fails every commit, and after [`roll_back`](StuckService::roll_back) refuses it. It runs until the process ends.
pub struct StuckService {
    /// Its URL as a resource.
    pub url: String,
    has_rolled_back: Arc<AtomicBool>,
}

impl StuckService {
    /// Starts it on loopback.
    ///
    /// # Errors
    /// There is no free port.
    pub fn start() -> io::Result<StuckService> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let service = StuckService {
            url: format!("http://{}", listener.local_addr()?),
            has_rolled_back: Arc::default(),
        };
        let has_rolled_back = service.has_rolled_back.clone();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                // The coordinator repeats what fails.
                answer(stream, has_rolled_back.load(Ordering::Relaxed)).ok();
            }
        });
        Ok(service)
    }

    /// Gives the branch up, against the decision.
    pub fn roll_back(&self) {
        self.has_rolled_back.store(true, Ordering::Relaxed);
    }
}

fn answer(mut stream: TcpStream, has_rolled_back: bool) -> io::Result<()> {
    let mut start = [0; "POST /commit".len()];
    stream.read_exact(&mut start)?;
    let status = match (&start == b"POST /commit", has_rolled_back) {
        (false, _) => "200 OK",
        (true, false) => "500 Internal Server Error",
        (true, true) => "409 Conflict",
    };
    write!(stream, "HTTP/1.1 {status}\r\nContent-Length: 0\r\nConnection: close\r\n\r\n")?;
    io::copy(&mut stream, &mut io::sink()).map(drop)
}

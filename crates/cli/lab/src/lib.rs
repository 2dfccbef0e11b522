//! `althing lab` and `althing demo`: the simulator's runs and their guides, on a page on loopback or in the terminal.
//!
//! ```text
//!   page ──address──▶ guard ──▶ routes ──▶ address ──▶ simulator: `althing sim … --trace` in a child process
//!     ▲                            └─────▶ trace_file: checks a file that the user opened
//!     └──────────────── the trace ─────────────┘
//! ```
//!
//! The server keeps no state between requests: a run is a function of its address. The page's source is in `web/lab`, and
//! its bundle in `assets`. The page and `demo` both read the files in `guides`.

mod address;
mod catalog;
mod demo;
mod guard;
mod guide;
mod routes;
mod simulator;
mod trace_file;

use std::convert::Infallible;
use std::net::Ipv4Addr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use report::failure::{Failure, Outcome};
use report::output;
use tokio::net::{TcpListener, TcpStream};

use routes::Lab;
use simulator::Simulator;

pub use demo::Topic;

const PORT: u16 = 2370;
/// The pause after a failed `accept`, which usually means that file descriptors have run out.
const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// `althing lab`.
#[derive(Clone, Debug, Args)]
pub struct LabArgs {
    /// A trace to open, as `althing sim --trace` writes it
    #[arg(value_name = "FILE")]
    trace: Option<PathBuf>,
    /// The port on 127.0.0.1; 0 picks a free one
    #[arg(long, value_name = "PORT", default_value_t = PORT)]
    port: u16,
}

/// Serves the page until the process is ended.
///
/// # Errors
/// The trace cannot be read, or the port is taken.
pub fn run(args: &LabArgs) -> Outcome {
    let file = args.trace.as_deref().map(trace_file::open).transpose()?;
    let cannot_start = |error| Failure::new(format_args!("cannot start the lab: {error}"));
    let program = std::env::current_exe().map_err(cannot_start)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().map_err(cannot_start)?;
    runtime.block_on(serve(args.port, Lab::new(Simulator::new(program), file)))
}

async fn serve(port: u16, lab: Lab) -> Outcome {
    let cannot_listen = |error| {
        Failure::new(format_args!("cannot listen on 127.0.0.1:{port}: {error}"))
            .next("althing lab --port 0 picks a free port")
    };
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, port)).await.map_err(cannot_listen)?;
    let address = listener.local_addr().map_err(cannot_listen)?;
    output::line(format_args!("The lab is at http://{address}/"))?;
    output::line(output::faint("Press Ctrl-C to stop it."))?;
    let lab = Arc::new(lab);
    loop {
        match listener.accept().await {
            Ok((stream, _)) => drop(tokio::spawn(serve_connection(stream, Arc::clone(&lab)))),
            Err(error) => {
                output::warning(format_args!("cannot accept a connection: {error}"));
                tokio::time::sleep(ACCEPT_RETRY).await;
            }
        }
    }
}

async fn serve_connection(stream: TcpStream, lab: Arc<Lab>) {
    let service = service_fn(|request| async { Ok::<_, Infallible>(lab.answer(request).await) });
    let connection =
        http1::Builder::new().timer(TokioTimer::new()).serve_connection(TokioIo::new(stream), service);
    // The page cancels a run by closing its connection, so an error here is routine.
    drop(connection.await);
}

//! Reads and writes of each data model. The keys are a fixed set, so that the demo can run for long.

use anyhow::{Result, ensure};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use super::client::DemoClient;
use super::{Demo, any_item};

const SETTINGS: [(&str, &str); 4] = [
    ("demo/config/checkout", r#"{"currency":"EUR","free_shipping_from":50,"providers":["card","invoice"]}"#),
    ("demo/config/features/new-search", "10%"),
    ("demo/config/features/wish-lists", "on"),
    ("demo/greeting", "Welcome to the shop"),
];

/// ZooKeeper's operation codes, and its flags of a node that ends with its session and is numbered.
const CREATE: i32 = 1;
const SET_DATA: i32 = 5;
const EPHEMERAL_SEQUENTIAL: i32 = 3;

/// A path, its data and its flags.
const ZNODES: [(&str, &str, i32); 6] = [
    ("/demo", "", 0),
    ("/demo/config", r#"{"batch_size":500}"#, 0),
    ("/demo/offset", "0", 0),
    ("/demo/workers", "", 0),
    ("/demo/workers/indexer-", "north", EPHEMERAL_SEQUENTIAL),
    ("/demo/workers/indexer-", "south", EPHEMERAL_SEQUENTIAL),
];

pub(super) fn start(demo: &mut Demo, redis_port: Option<u16>, zookeeper_port: Option<u16>) {
    demo.repeat("etcd writes", 8.0, write_stock);
    demo.repeat("etcd reads", 14.0, async |client, _| {
        client.get(&format!("demo/stock/{}", any_item())).await
    });
    // A connection is put back only after a success, so that a failure makes a new one.
    if let Some(port) = redis_port {
        let mut connection = None;
        demo.repeat("Redis commands", 2.0, async move |_, _| {
            let mut stream = match connection.take() {
                Some(stream) => stream,
                None => BufReader::new(TcpStream::connect(("127.0.0.1", port)).await?),
            };
            record_visit(&mut stream).await?;
            connection = Some(stream);
            Ok(())
        });
    }
    if let Some(port) = zookeeper_port {
        let mut connection = None;
        demo.repeat("ZooKeeper requests", 2.0, async move |_, step| {
            let mut stream = match connection.take() {
                Some(stream) => stream,
                None => open_session(port).await?,
            };
            let request = [int(1), int(SET_DATA), text("/demo/offset"), text(&step.to_string()), int(-1)];
            exchange(&mut stream, &request.concat()).await?;
            connection = Some(stream);
            Ok(())
        });
    }
}

async fn write_stock(client: &DemoClient, step: u64) -> Result<()> {
    if step == 0 {
        for (key, value) in SETTINGS {
            client.put(key, value, None).await?;
        }
    }
    let stock = json!({ "available": rand::random_range(0..200), "reserved": rand::random_range(0..10) });
    client.put(&format!("demo/stock/{}", any_item()), &stock.to_string(), None).await
}

/// Touches a key of every Redis type, in one pipeline of inline commands.
async fn record_visit(stream: &mut BufReader<TcpStream>) -> Result<()> {
    let (item, visitor) = (any_item(), rand::random_range(100..112));
    let commands = [
        "INCR demo:page-views".to_owned(),
        format!("HSET demo:session:{visitor} last_item {item} country IS"),
        format!("EXPIRE demo:session:{visitor} 300"),
        format!("ZINCRBY demo:best-sellers 1 {item}"),
        format!("SADD demo:visitors {visitor}"),
        format!("LPUSH demo:recently-viewed {item}"),
        "LTRIM demo:recently-viewed 0 9".to_owned(),
        format!("XADD demo:events MAXLEN 50 * visitor {visitor} item {item}"),
        "PING\r\n".to_owned(),
    ];
    stream.write_all(commands.join("\r\n").as_bytes()).await?;
    loop {
        let mut line = String::new();
        ensure!(stream.read_line(&mut line).await? > 0, "the connection was closed");
        ensure!(!line.starts_with('-'), "{}", line[1..].trim());
        if line.starts_with("+PONG") {
            return Ok(());
        }
    }
}

/// Connects, and creates the nodes that do not exist.
async fn open_session(port: u16) -> Result<TcpStream> {
    let mut stream = TcpStream::connect(("127.0.0.1", port)).await?;
    let (version, last_zxid, timeout_ms, session) = (int(0), vec![0; 8], int(10_000), vec![0; 8]);
    exchange(&mut stream, &[version, last_zxid, timeout_ms, session, text(&"\0".repeat(16))].concat())
        .await?;
    let open_to_all = [int(1), int(0b11111), text("world"), text("anyone")].concat();
    for (path, data, flags) in ZNODES {
        let request = [int(1), int(CREATE), text(path), text(data), open_to_all.clone(), int(flags)];
        exchange(&mut stream, &request.concat()).await?;
    }
    Ok(stream)
}

/// Sends one frame of ZooKeeper's protocol, and skips the answer.
async fn exchange(stream: &mut TcpStream, request: &[u8]) -> Result<()> {
    stream.write_all(&[&int(request.len() as i32), request].concat()).await?;
    let len = stream.read_u32().await?;
    tokio::io::copy(&mut stream.take(len.into()), &mut tokio::io::sink()).await?;
    Ok(())
}

fn int(number: i32) -> Vec<u8> {
    number.to_be_bytes().to_vec()
}

fn text(text: &str) -> Vec<u8> {
    [&int(text.len() as i32), text.as_bytes()].concat()
}

//! The client against a directory, and against a strict and a scripted S3 server on the loopback interface.

use std::net::SocketAddr;
use std::sync::Mutex;

use bucket_model::Bucket;
use bytes::Bytes;
use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpListener;

use super::http_client::Connector;
use super::*;

const LOOPBACK: &str = "127.0.0.1";
const LISTING: &str = "<ListBucketResult><Contents><Key>p/log/1</Key><Size>7</Size>\
    <LastModified>2027-01-31T12:00:00Z</LastModified></Contents></ListBucketResult>";

#[tokio::test]
async fn a_directory_tells_a_missing_file_from_a_short_one() {
    let root = tempfile::tempdir().unwrap();
    let destination = Destination::open(root.path().to_str().unwrap()).unwrap();
    destination.put("t/log", "2", "later".into()).await.unwrap();
    destination.put("t/log", "1", "abc".into()).await.unwrap();

    let files = destination.files("t/log").await.unwrap();
    assert_eq!(Vec::from_iter(files.iter().map(|it| (&*it.name, it.size_bytes))), [("1", 3), ("2", 5)]);
    assert_eq!(destination.read("t/log", "1", 1..9).await.unwrap(), "bc");
    assert!(matches!(destination.read("t/log", "1", 3..9).await, Err(DestinationError::Truncated { .. })));
    assert!(matches!(destination.read("t/log", "3", 0..9).await, Err(DestinationError::Missing { .. })));
    assert!(matches!(destination.size("t/log", "3").await, Err(DestinationError::Missing { .. })));
}

#[tokio::test]
async fn a_destination_can_be_created_before_its_first_file() {
    let root = tempfile::tempdir().unwrap();
    let path = root.path().join("new/backups");
    let destination = Destination::open(path.to_str().unwrap()).unwrap();
    assert!(!path.exists());
    destination.create_directory("").await.unwrap();
    assert_eq!(path.read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_timeline_that_has_vanished_is_not_created_again() {
    let root = tempfile::tempdir().unwrap();
    let destination = Destination::open(root.path().to_str().unwrap()).unwrap();
    let refusal = destination.put_existing("t/log", "1", Bytes::new(), None).await;
    assert!(matches!(refusal, Err(DestinationError::Missing { .. })) && !root.path().join("t").exists());

    destination.put("t/index", "1", Bytes::new()).await.unwrap();
    destination.put_existing("t/log", "1", Bytes::new(), None).await.unwrap();
}

#[tokio::test]
async fn a_timeline_that_vanishes_during_a_large_write_gets_no_file_and_no_marker() {
    let (root, elsewhere) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let destination = Destination::open(root.path().to_str().unwrap()).unwrap();
    destination.create_directory("t").await.unwrap();
    let parts = futures_util::stream::iter(["a", "b"].map(|part| Ok(Bytes::from(part))));
    destination.put_parts("t/base", "1", Box::pin(parts)).await.unwrap();
    assert_eq!(std::fs::read(root.path().join("t/base/1")).unwrap(), b"ab");
    destination.put_beside("t", "marker", Bytes::new()).await.unwrap();
    std::fs::remove_file(root.path().join("marker")).unwrap();

    let unmount = futures_util::stream::once(async {
        std::fs::rename(root.path().join("t"), elsewhere.path().join("t")).unwrap();
        Ok(Bytes::from("a"))
    });
    destination.put_parts("t/base", "2", Box::pin(unmount)).await.unwrap_err();
    let refusal = destination.put_beside("t", "marker", Bytes::new()).await;
    assert!(matches!(refusal, Err(DestinationError::Missing { .. })));
    assert_eq!(root.path().read_dir().unwrap().count(), 0);
}

#[tokio::test]
async fn a_strict_bucket_takes_every_request_with_either_checksum() {
    use AmazonS3ConfigKey as Key;
    // More than one part.
    let large = Bytes::from(vec![7; 9 << 20]);
    for (key, value) in [
        (Key::Checksum, "sha256"),
        (Key::DefaultRegion, "eu-west-1"),
        (Key::Token, "temporary"),
        (Key::UnsignedPayload, "true"),
    ] {
        let (address, bucket) = strict_bucket();
        bucket.lock().unwrap().lacks_sha256 = key != Key::Checksum;
        let destination = client_with(settings_for(address).with_config(key, value), allowing(LOOPBACK));

        let outcome: Result<_, error::Cause> = async {
            destination.put("log", "empty", Bytes::new()).await?;
            destination.put("log", "a b+ü", "abc".into()).await?;
            let parts = large.chunks(1 << 20).map(|part| Ok(large.slice_ref(part)));
            destination.put_parts("log", "large", Box::pin(futures_util::stream::iter(parts))).await?;
            destination.remove("log", "empty").await?;
            Ok((destination.files("log").await?, destination.read("log", "a b+ü", 1..3).await?))
        }
        .await;

        assert_eq!(bucket.lock().unwrap().violations, [""; 0], "{key:?}");
        let (files, read) = outcome.unwrap();
        assert_eq!(Vec::from_iter(files.iter().map(|file| file.size_bytes)), [3, 9 << 20], "{key:?}");
        assert_eq!(read, "bc");
    }
}

#[tokio::test]
async fn a_listing_goes_on_after_its_first_page() {
    let destination = client_with(settings_for(strict_bucket().0), allowing(LOOPBACK));
    for number in 0..1001 {
        destination.put("log", &format!("{number:04}"), Bytes::new()).await.unwrap();
    }
    assert_eq!(destination.file_names("log").await.unwrap().len(), 1001);
}

#[tokio::test]
async fn an_upload_has_a_checksum_and_is_repeated_if_it_is_not_answered() {
    let mut connector = allowing(LOOPBACK);
    connector.timeout = Some(Duration::from_secs(1));
    let (destination, requests) = s3(connector, vec![None, Some(response(200, ""))]).await;
    destination.put("log", "1", "abc".into()).await.unwrap();
    let last = requests.lock().unwrap().pop().unwrap();
    assert!(last.contains("content-md5: kAFQmDzST7DWlj99KOF/cg==\r\n"), "{last}");
}

#[tokio::test]
async fn an_upload_reports_its_progress_and_stops_when_it_is_dropped() {
    const BYTES: usize = 8 << 20;
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let destination = client_of(&listener, allowing(LOOPBACK));
    let (report, mut reported) = tokio::sync::watch::channel(0);
    let progress = Progress(Arc::new(move |bytes| _ = report.send(bytes)));
    tokio::select! {
        ended = destination.put_existing("log", "1", vec![0; BYTES].into(), Some(progress)) => panic!("{ended:?}"),
        moved = reported.changed() => moved.unwrap(),
    }
    let mut received = Vec::new();
    let ended = listener.accept().await.unwrap().0.read_to_end(&mut received).await;
    assert_eq!(ended.unwrap_err().kind(), std::io::ErrorKind::ConnectionReset);
    assert!((1..BYTES).contains(&(*reported.borrow() as usize)));
    assert!(received.len() < BYTES, "{}", received.len());
}

#[tokio::test]
async fn a_listing_that_breaks_off_is_repeated() {
    let whole = response(200, LISTING);
    for broken in [whole[..whole.len() - 30].to_owned(), response(200, &LISTING[..40])] {
        let script = vec![Some(broken.clone()), Some(whole.clone())];
        let (destination, _) = s3(allowing(LOOPBACK), script).await;
        assert_eq!(destination.file_names("log").await.unwrap(), ["1"]);
    }
}

#[tokio::test]
async fn a_store_that_refuses_or_fails_is_not_taken_for_damage() {
    let outcome = async |allowed, status| {
        let (destination, _) = s3(allowing(allowed), vec![Some(response(status, ""))]).await;
        destination.read("log", "1", 0..9).await.unwrap_err()
    };
    assert!(matches!(outcome(LOOPBACK, 404).await, DestinationError::Missing { .. }));
    assert!(matches!(outcome(LOOPBACK, 403).await, DestinationError::Refused { .. }));
    assert!(matches!(outcome(LOOPBACK, 400).await, DestinationError::Unavailable { .. }));

    let not_allowed = outcome("", 200).await;
    assert!(matches!(not_allowed, DestinationError::Refused { .. }), "{not_allowed:?}");
    assert!(report::failure::Failure::from(not_allowed).what().contains("--allow-outbound"));
}

#[tokio::test]
async fn each_way_to_refuse_an_overwrite_is_a_refusal() {
    for status in [400, 403, 405, 409, 412] {
        let answer = response(status, "<Error><Code>InvalidRequest</Code></Error>");
        let (destination, _) = s3(allowing(LOOPBACK), vec![Some(answer)]).await;
        let outcome = destination.put("index", "1", "abc".into()).await;
        assert!(matches!(outcome, Err(DestinationError::Refused { .. })), "{status}: {outcome:?}");
    }
}

#[tokio::test]
async fn an_upload_follows_redirects_but_not_for_ever() {
    let redirect = Some(response(307, "").replace("etag: e", "location: /moved"));
    let (destination, requests) =
        s3(allowing(LOOPBACK), vec![redirect.clone(), Some(response(200, "")), redirect]).await;
    destination.put("log", "1", "abc".into()).await.unwrap();
    let last = requests.lock().unwrap().pop().unwrap();
    assert!(last.starts_with("PUT /moved ") && last.contains("content-length: 3"), "{last}");
    destination.put("log", "2", "abc".into()).await.unwrap_err();
}

fn allowing(hosts: &str) -> Connector {
    Connector::new(Outbound::new(hosts.parse().unwrap())).unwrap()
}

fn response(status: u16, body: &str) -> String {
    format!(
        "HTTP/1.1 {status} X\r\nconnection: close\r\netag: e\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// Gives each connection the next answer of `script`, and then the last again; `None` is silence. Returns the requests' heads, too.
async fn s3(connector: Connector, script: Vec<Option<String>>) -> (Destination, Arc<Mutex<Vec<String>>>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let destination = client_of(&listener, connector);
    let requests = Arc::new(Mutex::new(Vec::new()));
    let recorded = requests.clone();
    tokio::spawn(async move {
        let mut unanswered = Vec::new();
        for answer in script.iter().chain(std::iter::repeat(script.last().unwrap())) {
            let mut connection = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while connection.read_line(&mut head).await.unwrap() > "\r\n".len() {}
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            connection.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
            recorded.lock().unwrap().push(head);
            match answer {
                Some(answer) => connection.write_all(answer.as_bytes()).await.unwrap(),
                None => unanswered.push(connection),
            }
        }
    });
    (destination, requests)
}

fn strict_bucket() -> (SocketAddr, Arc<Mutex<Bucket>>) {
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap();
    let bucket = Arc::new(Mutex::new(Bucket::with_key("id", "secret")));
    let served = bucket.clone();
    std::thread::spawn(move || bucket_model::serve(&listener, &served));
    (address, bucket)
}

fn settings_for(address: SocketAddr) -> AmazonS3Builder {
    AmazonS3Builder::new()
        .with_endpoint(format!("http://{address}"))
        .with_allow_http(true)
        .with_bucket_name("b")
        .with_disable_bulk_delete(true)
        .with_access_key_id("id")
        .with_secret_access_key("secret")
}

fn client_of(listener: &TcpListener, connector: Connector) -> Destination {
    client_with(settings_for(listener.local_addr().unwrap()), connector)
}

fn client_with(settings: AmazonS3Builder, connector: Connector) -> Destination {
    let store = Arc::new(checksum::client(settings, connector).unwrap());
    Destination {
        location: "s3://b/p".to_owned(),
        store,
        prefix: "p".into(),
        directory: None,
        credentials: None,
        time_limit: TimeLimit::new(DIRECTORY_TIMEOUT),
    }
}

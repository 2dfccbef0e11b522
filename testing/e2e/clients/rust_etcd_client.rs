//! The Rust crate etcd-client against one endpoint, and against one that wants certificates and passwords: what the tests of its
//! authors, which run as well, leave out.
//!
//!     rust_etcd_client HOST:PORT SECURE_HOST:PORT CA_FILE CERTIFICATE_FILE KEY_FILE
//!
//! Prints one line a claim.

use std::time::Duration;

use etcd_client::{
    Certificate, Client, ConnectOptions, Error, EventType, Identity, PutOptions, TlsOptions, WatchOptions,
    WatchResponse, WatchStream,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Error> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [endpoint, secure_endpoint, files @ ..] = &arguments[..] else { panic!("names no endpoints") };
    let mut client = Client::connect([endpoint], None).await?;
    watches(&mut client).await?;
    leases(&mut client).await?;
    secrets(secure_endpoint, files).await
}

fn claim(text: &str, holds: bool) {
    println!("{} {text}", if holds { "ok  " } else { "FAIL" });
    if !holds {
        std::process::exit(1);
    }
}

async fn next(watch: &mut WatchStream) -> Result<WatchResponse, Error> {
    watch.message().await?.ok_or(Error::WatchError("the server has ended the stream".to_owned()))
}

async fn watches(client: &mut Client) -> Result<(), Error> {
    let revision =
        |header: Option<&etcd_client::ResponseHeader>| header.map_or(0, |header| header.revision());
    let since = revision(client.put("rs/w", "old", None).await?.header());
    client.put("rs/w", "new", None).await?;
    let options = WatchOptions::new().with_start_revision(since).with_prev_key();
    let mut watch = client.watch("rs/w", Some(options)).await?;
    claim("watch: is created", next(&mut watch).await?.created());
    let mut values = Vec::new();
    while values.len() < 2 {
        values.extend(next(&mut watch).await?.events().iter().filter_map(|e| Some(e.kv()?.value().to_vec())));
    }
    claim("watch: from a revision on", values == [b"old", b"new"]);
    client.put("rs/w", "newer", None).await?;
    let live = next(&mut watch).await?;
    let previous = live.events()[0].prev_kv().map(|kv| kv.value());
    claim("watch: live, with the previous value", previous == Some(b"new"));
    let last = revision(client.put("rs/elsewhere", "x", None).await?.header());
    watch.request_progress().await?;
    let progress = next(&mut watch).await?;
    claim("watch: progress when asked", progress.events().is_empty() && revision(progress.header()) >= last);
    Ok(())
}

async fn leases(client: &mut Client) -> Result<(), Error> {
    let lease = client.lease_grant(2, None).await?.id();
    client.put("rs/short", "x", Some(PutOptions::new().with_lease(lease))).await?;
    let mut watch = client.watch("rs/short", None).await?;
    next(&mut watch).await?;
    let (mut keeper, mut kept) = client.lease_keep_alive(lease).await?;
    for _ in 0..4 {
        tokio::time::sleep(Duration::from_secs(1)).await;
        keeper.keep_alive().await?;
        kept.message().await?;
    }
    claim("lease: lives as long as it is kept alive", client.get("rs/short", None).await?.count() == 1);
    let expiry = next(&mut watch).await?;
    claim("lease: expiry deletes its keys", expiry.events()[0].event_type() == EventType::Delete);
    Ok(())
}

async fn secrets(endpoint: &str, files: &[String]) -> Result<(), Error> {
    let files = files.iter().map(std::fs::read).collect::<Result<Vec<Vec<u8>>, _>>()?;
    let [ca, certificate, key] = &files[..] else { panic!("names no files") };
    let tls = TlsOptions::new().ca_certificate(Certificate::from_pem(ca));
    let certified = tls.clone().identity(Identity::from_pem(certificate, key));
    let connect = |tls: &TlsOptions, password: &str| {
        let options = ConnectOptions::new().with_tls(tls.clone()).with_user("ann", password);
        Client::connect([format!("https://{endpoint}")], Some(options))
    };
    claim("tls: who shows no certificate is refused", connect(&tls, "annpwd").await.is_err());
    claim("auth: a wrong password is refused", connect(&certified, "guess").await.is_err());
    let mut ann = connect(&certified, "annpwd").await?;
    ann.put("ann/a", "1", None).await?;
    claim("auth: a user writes what their role may", ann.get("ann/a", None).await?.count() == 1);
    let refused = ann.put("bob/a", "1", None).await.err().map(|error| error.to_string()).unwrap_or_default();
    claim("auth: and nothing else", refused.contains("permission denied"));
    Ok(())
}

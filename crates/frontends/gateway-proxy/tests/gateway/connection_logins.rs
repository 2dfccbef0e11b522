//! A backend connection that is logged in with Negotiate or NTLM belongs to one client.

use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use http::{Request, Response};
use http_body_util::{BodyExt, Full};
use hyper::body::Incoming;
use hyper::client::conn::{http1, http2};
use hyper_util::rt::{TokioExecutor, TokioIo};
use serde_json::{Value, json};
use tokio::net::TcpStream;
use tokio::sync::Notify;

use crate::harness::{Backend, Fixture, header, listen, reply, serve_http, until};

const HELLO: (&str, &str) = ("authorization", "NTLM hello");
const ANNA: (&str, &str) = ("authorization", "ntlm anna");
const KEY: (&str, &str) = ("idempotency-key", "order-1");

#[sim_test::test]
async fn a_login_stays_with_its_client_and_with_one_backend() {
    for route in [json!({}), json!({ "protocol": "http2" }), json!({ "hedge_after": "1ms" })] {
        let (fixture, intranet) = start(route.clone()).await;
        fixture.register(intranet.listen().await).await;
        let mut anna = Browser::http1(&fixture).await;

        anna.log_in("GET", &[]).await;

        for _ in 0..8 {
            assert_eq!(anna.get("/").await.body(), "anna", "{route}");
            assert_eq!(fixture.get("/").await.status(), 401, "{route}");
        }
        drop(anna);
        until(|| intranet.logged_in.load(Relaxed) == 0).await;
    }
}

#[sim_test::test]
async fn a_login_needs_no_challenge_and_may_be_meant_for_a_proxy() {
    let (fixture, _intranet) = start(json!({})).await;
    for name in ["authorization", "proxy-authorization"] {
        let mut anna = Browser::http1(&fixture).await;
        assert_eq!(anna.send("GET", "/", &[(name, "NEGOTIATE anna")]).await.body(), "anna");
        for _ in 0..8 {
            assert_eq!(fixture.get("/").await.status(), 401);
        }
        assert_eq!(anna.get("/").await.body(), "anna");
    }
}

#[sim_test::test]
async fn the_clients_connection_closes_with_the_backends() {
    let (fixture, intranet) = start(json!({})).await;
    let mut anna = Browser::http1(&fixture).await;
    anna.log_in("GET", &[]).await;
    assert_eq!(header(anna.get("/last").await.headers(), "connection"), "close");

    let mut anna = Browser::http1(&fixture).await;
    anna.log_in("GET", &[]).await;
    intranet.hang_up.notify_waiters();
    until(|| matches!(&anna, Browser::Http1(sender) if sender.is_closed())).await;
}

#[sim_test::test]
async fn the_cache_neither_stores_nor_answers_for_a_login() {
    let (fixture, _intranet) = start(json!({ "cache": true })).await;
    let mut anna = Browser::http1(&fixture).await;
    assert_eq!(fixture.get("/public").await.body(), "");
    assert_eq!(header(fixture.get("/public").await.headers(), "cache-status"), "althing; hit");

    // Every response of this backend may be cached, the challenges too.
    anna.log_in("GET", &[]).await;

    assert_eq!(anna.get("/public").await.body(), "anna");
    assert_eq!(anna.get("/").await.body(), "anna");
    let visitor = fixture.get("/").await;
    assert_eq!(visitor.status(), 401);
    assert_eq!(header(visitor.headers(), "cache-status"), "althing; fwd=miss");
}

#[sim_test::test]
async fn an_idempotency_key_runs_once_and_replays_nothing_of_a_login() {
    let (fixture, intranet) = start(json!({ "idempotency": "optional" })).await;
    let mut anna = Browser::http1(&fixture).await;

    anna.log_in("POST", &[KEY]).await;

    let own_retry = anna.send("POST", "/", &[KEY]).await;
    let with_new_credentials =
        fixture.send("POST", "/", &[KEY, ("authorization", "Negotiate anna")], "").await;
    let visitor = fixture.send("POST", "/", &[KEY], "").await;
    for repeat in [own_retry, with_new_credentials, visitor] {
        assert_eq!(repeat.status(), 409);
        assert!(repeat.body().contains("not_replayable"), "{}", repeat.body());
    }
    assert_eq!(intranet.pages.load(Relaxed), 1);
}

#[sim_test::test]
async fn the_streams_of_an_http2_client_share_no_login() {
    for route in [json!({}), json!({ "protocol": "http2" })] {
        let (fixture, _intranet) = start(route).await;
        let mut proxy = Browser::http2(&fixture).await;

        proxy.log_in("GET", &[]).await;

        assert_eq!(proxy.get("/").await.status(), 401);
        for _ in 0..8 {
            assert_eq!(fixture.get("/").await.status(), 401);
        }
    }
}

#[sim_test::test]
async fn the_clients_of_a_trusted_proxy_share_no_login() {
    let fixture = Fixture::start_with(|config| config.trusted_proxies = "127.0.0.1".parse().unwrap()).await;
    fixture.register(Arc::new(Intranet::default()).listen().await).await;
    fixture.route(json!({})).await;
    let mut proxy = Browser::http1(&fixture).await;
    let from_anna = [("x-forwarded-for", "192.0.2.1")];

    proxy.log_in("GET", &from_anna).await;

    assert_eq!(proxy.send("GET", "/", &[("x-forwarded-for", "192.0.2.2")]).await.status(), 401);
    assert_eq!(proxy.send("GET", "/", &from_anna).await.body(), "anna");
}

#[sim_test::test]
async fn a_login_at_an_auth_url_admits_nobody_else() {
    let fixture = Fixture::start().await;
    let auth_port = Arc::new(Intranet::default()).listen().await;
    fixture.register(Backend::named("page").await.port).await;
    fixture.route(json!({ "auth_url": format!("http://127.0.0.1:{auth_port}/") })).await;
    let mut anna = Browser::http1(&fixture).await;

    assert_eq!(anna.send("GET", "/", &[("authorization", "Negotiate anna")]).await.status(), 200);

    assert_eq!(fixture.get("/").await.status(), 401);
}

async fn start(route: Value) -> (Fixture, Arc<Intranet>) {
    let fixture = Fixture::start().await;
    let intranet = Arc::new(Intranet::default());
    fixture.register(intranet.listen().await).await;
    fixture.route(route).await;
    (fixture, intranet)
}

/// Logs in connections, as IIS does. NTLM needs `hello` on the same connection first. A page is the name of its user.
#[derive(Default)]
struct Intranet {
    /// Open connections with a user.
    logged_in: AtomicUsize,
    pages: AtomicUsize,
    hang_up: Notify,
}

#[derive(Default)]
struct Login {
    has_said_hello: bool,
    user: Option<String>,
}

impl Intranet {
    async fn listen(self: &Arc<Self>) -> u16 {
        let intranet = self.clone();
        listen(move |stream| intranet.clone().serve(stream)).await
    }

    async fn serve(self: Arc<Self>, stream: TcpStream) {
        let login = Arc::new(Mutex::new(Login::default()));
        let handler = {
            let intranet = self.clone();
            let login = login.clone();
            move |request| ready(intranet.answer(&mut login.lock().unwrap(), &request))
        };
        tokio::select! {
            () = serve_http(stream, handler) => {}
            () = self.hang_up.notified() => {}
        }
        self.logged_in.fetch_sub(login.lock().unwrap().user.iter().count(), Relaxed);
    }

    fn answer(&self, login: &mut Login, request: &Request<Incoming>) -> Response<Full<Bytes>> {
        let credentials =
            ["authorization", "proxy-authorization"].map(|name| header(request.headers(), name));
        let credentials = credentials.concat().to_lowercase();
        match credentials.split_once(' ') {
            Some(("ntlm", "hello")) => login.has_said_hello = true,
            Some((scheme, user)) if scheme == "negotiate" || login.has_said_hello => {
                self.logged_in.fetch_add(usize::from(login.user.is_none()), Relaxed);
                login.user = Some(user.to_owned());
            }
            _ => {}
        }
        let cacheable = ("cache-control", "public, max-age=600");
        match (&login.user, request.uri().path()) {
            (Some(user), "/last") => reply(200, &[("connection", "close")], user),
            (Some(user), _) => {
                self.pages.fetch_add(1, Relaxed);
                reply(200, &[cacheable], user)
            }
            (None, "/public") => reply(200, &[cacheable], ""),
            (None, _) => reply(401, &[cacheable, ("www-authenticate", "Basic realm=\"x\", NTLM")], "log in"),
        }
    }
}

/// One connection to the gateway.
enum Browser {
    Http1(http1::SendRequest<Full<Bytes>>),
    Http2(http2::SendRequest<Full<Bytes>>),
}

impl Browser {
    async fn http1(fixture: &Fixture) -> Browser {
        let stream = TokioIo::new(TcpStream::connect(fixture.address).await.unwrap());
        let (sender, connection) = http1::handshake(stream).await.unwrap();
        tokio::spawn(connection);
        Browser::Http1(sender)
    }

    async fn http2(fixture: &Fixture) -> Browser {
        let stream = TokioIo::new(TcpStream::connect(fixture.address).await.unwrap());
        let (sender, connection) = http2::handshake(TokioExecutor::new(), stream).await.unwrap();
        tokio::spawn(connection);
        Browser::Http2(sender)
    }

    /// NTLM's three steps, each of which also has `headers`.
    async fn log_in(&mut self, method: &str, headers: &[(&str, &str)]) {
        assert_eq!(self.send(method, "/", headers).await.status(), 401);
        assert_eq!(self.send(method, "/", &[headers, &[HELLO]].concat()).await.status(), 401);
        assert_eq!(self.send(method, "/", &[headers, &[ANNA]].concat()).await.body(), "anna");
    }

    async fn get(&mut self, path: &str) -> Response<String> {
        self.send("GET", path, &[]).await
    }

    async fn send(&mut self, method: &str, path: &str, headers: &[(&str, &str)]) -> Response<String> {
        let mut request = Request::builder().method(method);
        for (name, value) in headers {
            request = request.header(*name, *value);
        }
        let response = match self {
            Browser::Http1(sender) => {
                let request = request.uri(path).header("host", "web.test");
                sender.ready().await.unwrap();
                sender.send_request(request.body(Full::default()).unwrap()).await
            }
            Browser::Http2(sender) => {
                let request = request.uri(format!("http://web.test{path}"));
                sender.send_request(request.body(Full::default()).unwrap()).await
            }
        };
        let (head, body) = response.unwrap().into_parts();
        let body = body.collect().await.unwrap().to_bytes();
        Response::from_parts(head, String::from_utf8(body.into()).unwrap())
    }
}

//! Plants a marker in every place where a user can put a secret, and searches every output for it.
//!
//! The outputs come from the route table and from the parser of commands, so a new route or listing is searched too.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::sync::{Arc, Mutex};
use std::{fs, thread};

use cluster::wait::PATIENCE;
use serde_json::{Value, json};

use crate::process::{Server, free_port, run, spawn, text, wait_for};
use crate::routes::list_routes;

/// Each secret begins with it, and goes on with the name of its place.
const MARKER: &str = "swordfish";
/// The marker in Base64, after a user and a colon of three bytes together, as in a Basic login.
const ENCODED_MARKER: &str = "c3dvcmRmaXNo";
const ROOT: &str = "root:swordfish-root";

/// Every route, service, topic, saga and transaction has this name, so that it fits each parameter of a path.
const NAME: &str = "x";
/// What some routes need to show anything.
const QUERIES: [&str; 4] = ["", "?gid=x", "?destination=topic:x", "?keyspace=system&key=gateway/v1/routes/x"];
/// They give stored rows, as they are, to root: for agents that run checks, and in the console's browser of keys.
const STORED_ROWS: [&str; 2] = ["/althing/v1/registry/rows", "/althing/v1/dashboard/value"];

/// The secrets that the member must send to the service that they are meant for.
const SENT: [&str; 12] = [
    "route-header",
    "route-auth-url",
    "check-query",
    "check-header",
    "check-body",
    "saga-query",
    "saga-header",
    "subscription-query",
    "dtm-query",
    "export-query",
    "export-header",
    "client-query",
];

#[test]
fn no_output_shows_a_secret_and_each_service_gets_its_own() {
    let (service, files) = (Service::start(), tempfile::tempdir().unwrap());
    let (headers, access_log) = (files.path().join("headers"), files.path().join("access.log"));
    fs::write(&headers, "X-Key: swordfish-export-header").unwrap();
    let [gateway, redis] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let server = Server::start_with(&[
        "--bcrypt-cost=4",
        "--log-level=debug",
        "--allow-outbound=127.0.0.1",
        "--trace-sample-ratio=1",
        &format!("--listen=gateway={gateway},redis={redis}"),
        &format!("--gateway-access-log={}", access_log.display()),
        &format!("--trace-export=http://{}/spans?key=swordfish-export-query", service.address),
        &format!("--trace-export-headers-file={}", headers.display()),
    ]);
    let routes = list_routes(&server);
    let mut search = Search { server: &server, leaks: Vec::new() };
    search.create_users();
    let [root, monitor] = ["root", "monitor"].map(|user| search.create_token(user));
    search.plant(&root, &service.address);
    search.make_mistakes(&root, &redis);

    // The gateway must work with a route that was read and written back.
    let shown = request(&server.endpoint, &root, "GET /althing/v1/routes/x", "");
    let written = request(&server.endpoint, &root, "PUT /althing/v1/routes/x", body_of(&shown));
    assert!(written.contains("unchanged"), "{written}");
    wait_for("every secret at its service, and the spans of the calls", || {
        let login = format!("Authorization: Basic YW46{ENCODED_MARKER}\r\nX-Pass: swordfish-route-rule");
        request(&gateway, &login, "GET /page?token=swordfish-client-query", "");
        let received = service.calls.lock().unwrap().clone();
        let has_all = SENT.iter().all(|place| received.contains(&format!("{MARKER}-{place}")));
        (has_all && service.spans.lock().unwrap().contains("althing.branch")).then_some(())
    });
    for (path, failure) in [
        ("/v1/health/checks/x", "500"),
        ("/api/dtmsvr/query?gid=x", "status 500"),
        ("/althing/v1/subscriptions/x/x/set-aside", "status 500"),
        ("/althing/v1/outbox", "status 500"),
    ] {
        let answer = || request(&server.endpoint, &root, &format!("GET {path}"), "");
        wait_for(path, || body_of(&answer()).contains(failure).then_some(()));
    }

    for (path, _) in routes.keys().filter(|(_, method)| ["get", "any"].contains(&method.as_str())) {
        let segments = path.split('/').map(|segment| if segment.starts_with('{') { NAME } else { segment });
        let path = segments.collect::<Vec<_>>().join("/");
        let readers = [(!STORED_ROWS.contains(&path.as_str())).then_some(&root), Some(&monitor)];
        for (login, query) in readers.into_iter().flatten().flat_map(|login| QUERIES.map(|it| (login, it))) {
            let line = format!("GET {path}{query}");
            search.look(&line, &request(&server.endpoint, login, &line, ""));
        }
    }
    search.run_listings();
    search.look_at_processes();
    search.look("the exported spans", &service.spans.lock().unwrap());
    search.look("the gateway's access log", &fs::read_to_string(access_log).unwrap());
    let log = server.process.said();
    search.look("the log", &log);
    assert!(!log.contains(root.rsplit(' ').next().unwrap()), "the log has root's token");
    assert!(search.leaks.is_empty(), "{}", search.leaks.join("\n"));
}

struct Search<'a> {
    server: &'a Server,
    leaks: Vec<String>,
}

impl Search<'_> {
    fn look(&mut self, output: &str, text: &str) {
        let mut found: Vec<String> = [MARKER, ENCODED_MARKER]
            .into_iter()
            .flat_map(|marker| text.match_indices(marker))
            .map(|(at, _)| text[at..].chars().take_while(|c| c.is_alphanumeric() || *c == '-').collect())
            .collect();
        found.sort();
        found.dedup();
        if !found.is_empty() {
            self.leaks.push(format!("{output} shows {}", found.join(", ")));
        }
    }

    /// Runs a command as root, and searches what it prints. Returns whether it succeeded.
    fn command(&mut self, line: &str) -> bool {
        let arguments: Vec<&str> = ["--user", ROOT].into_iter().chain(line.split(' ')).collect();
        let output = run(&self.server.with_endpoint(&arguments));
        self.look(&format!("`althing {line}`"), &text(&[output.stdout, output.stderr].concat()));
        output.status.success()
    }

    fn create_users(&self) {
        for line in [
            "upgrade finalize",
            &format!("user add {ROOT}"),
            "user add monitor:swordfish-monitor",
            "user grant-role monitor althing:monitoring",
            "auth enable",
        ] {
            self.server.client(&Vec::from_iter(line.split(' ')));
        }
    }

    /// Returns the header that logs in with it.
    fn create_token(&self, user: &str) -> String {
        let token = self.server.client(&["--user", ROOT, "token", "create", user, NAME]);
        format!("Authorization: Bearer {}", token.trim())
    }

    fn plant(&mut self, root: &str, service: &str) {
        let url =
            |place: &str| format!("http://an:swordfish-{place}@{service}/fail?key=swordfish-{place}-query");
        let route = json!({
            "backends": service,
            "request_headers": "X-Key: swordfish-route-header",
            "basic_auth_users": "an:{PLAIN}swordfish",
            "auth_url": format!("http://{service}/allow?key=swordfish-route-auth-url"),
            "rules": "if $http_x_pass != swordfish-route-rule return 403",
        });
        let check = json!({
            "HTTP": url("check"), "Method": "POST", "Header": { "X-Key": ["swordfish-check-header"] },
            "Body": "swordfish-check-body", "Interval": "1s",
        });
        let saga = json!({
            "gid": NAME, "trans_type": "saga", "branch_headers": { "X-Key": "swordfish-saga-header" },
            "steps": [{ "action": url("saga"), "compensate": url("compensation"), "data": "1" }],
        });
        let message = json!({
            "gid": "message", "trans_type": "msg", "query_prepared": url("check-back"), "timeout_to_fail": 1,
            "steps": [{ "action": "topic://x", "data": "1" }],
        });
        let resource = json!({ "name": NAME, "url": format!("http://an:swordfish-resource@{service}/fail") });
        let publish = json!({ "id": NAME, "operations": [{ "publish": NAME, "message": "1" }] });
        for (line, body) in [
            ("PUT /althing/v1/routes/x", route),
            ("PUT /v1/agent/service/register", json!({ "Name": NAME, "Check": check })),
            ("POST /api/dtmsvr/submit", saga),
            (
                "POST /althing/v1/subscriptions/x/x",
                json!({ "url": url("subscription"), "set_aside_after": 1 }),
            ),
            (format!("GET /api/dtmsvr/subscribe?topic=x&url={}", url("dtm")).as_str(), Value::Null),
            ("POST /api/dtmsvr/prepare", message),
            ("POST /althing/v1/resources", resource),
            ("POST /althing/v1/transactions", publish),
        ] {
            let answer = wait_for(line, || {
                // The first requests may come before `system` has a leader.
                Some(request(&self.server.endpoint, root, line, &body.to_string()))
                    .filter(|it| !it.starts_with("HTTP/1.1 503"))
            });
            assert!(answer.starts_with("HTTP/1.1 200"), "{line}: {answer}");
            self.look(line.split('?').next().unwrap(), &answer);
        }
    }

    /// A refusal must not quote a secret either, since it often ends in somebody's log.
    fn make_mistakes(&mut self, root: &str, redis: &str) {
        let closed = format!("127.0.0.1:{}", free_port());
        for line in [
            "tx run --call x:1",
            "route add y --service y --request-headers X-Key=swordfish-route",
            "route add y --backends an:swordfish-backend@127.0.0.1:1",
            "subscription add x y ftp://an:swordfish-scheme@127.0.0.1/?key=swordfish-scheme",
            &format!("resource add y postgres://an:swordfish-postgres@{closed}/shop"),
            &format!("resource add y mysql://{closed}/shop?user=an&password=swordfish-mysql"),
            &format!("import redis://an:swordfish-import@{closed}"),
            &format!("assess redis://an:swordfish-assess@{closed}"),
        ] {
            assert!(!self.command(line), "{line}");
        }
        let endpoint = run(&["status", "--endpoints", &format!("http://an:swordfish-endpoint@{closed}")]);
        self.look("a refusal of an endpoint", &text(&[endpoint.stdout, endpoint.stderr].concat()));

        let saga = json!({ "gid": "y", "trans_type": "saga", "steps": [{ "action": "ftp://an:swordfish-step@127.0.0.1/" }] });
        for (login, line, body) in [
            (root, "POST /api/dtmsvr/submit", saga),
            (
                format!("Authorization: Basic YW46{ENCODED_MARKER}").as_str(),
                "GET /althing/v1/status",
                Value::Null,
            ),
            // The marker as a user's name, which is where `curl -u TOKEN:` puts a token.
            (
                format!("Authorization: Basic {ENCODED_MARKER}Og==").as_str(),
                "GET /althing/v1/status",
                Value::Null,
            ),
            ("Authorization: Bearer swordfish-bearer", "GET /althing/v1/status", Value::Null),
            ("Accept: */*", "GET /v1/kv/x?token=swordfish-consul", Value::Null),
            (
                "Accept: */*",
                "POST /v3/auth/authenticate",
                json!({ "name": "root", "password": "swordfish-etcd" }),
            ),
        ] {
            let answer = request(&self.server.endpoint, login, line, &body.to_string());
            assert!(!answer.starts_with("HTTP/1.1 200"), "{line}: {answer}");
            self.look(&format!("a refusal of {}", line.split('?').next().unwrap()), &answer);
        }

        let mut stream = wait_for("Redis' port", || TcpStream::connect(redis).ok());
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        let commands = "AUTH swordfish-redis\r\nAUTH swordfish-name x\r\nAUTH root swordfish-root\r\n\
            CONFIG SET slowlog-log-slower-than 0\r\nACL SETUSER an on >swordfish-acl\r\n\
            SLOWLOG GET\r\nACL LOG\r\nACL LIST\r\nCLIENT LIST\r\nINFO\r\nQUIT\r\n";
        stream.write_all(commands.as_bytes()).unwrap();
        let mut replies = String::new();
        stream.read_to_string(&mut replies).unwrap();
        assert!(replies.contains("redis_version"), "{replies}");
        self.look("Redis' replies", &replies);
    }

    fn run_listings(&mut self) {
        let mut lines = listings(&command_line::command());
        assert!(lines.iter().any(|line| line == "work list"), "{lines:?}");
        lines.extend(
            [
                "doctor",
                "status",
                "operations",
                "route show x",
                "saga show x",
                "subscription show x x",
                "tx outbox show topic:x",
            ]
            .map(str::to_owned),
        );
        for line in lines {
            self.command(&line);
            self.command(&format!("{line} --json"));
        }
    }

    /// What `ps` prints.
    fn look_at_processes(&mut self) {
        let mut watch = spawn(&self.server.with_endpoint(&["--user", ROOT, "watch", NAME]));
        wait_for("the watch", || {
            assert!(self.command("put x watched") && !watch.has_ended().unwrap());
            watch.said().contains("watched").then_some(())
        });
        for (name, id) in [("serve", self.server.process.id()), ("watch", watch.id())] {
            // Other systems have no `/proc`.
            if cfg!(target_os = "linux") {
                self.look(
                    &format!("ps, of {name},"),
                    &text(&fs::read(format!("/proc/{id}/cmdline")).unwrap()),
                );
            }
        }
    }
}

/// The words of each command below `command` that is called `list`.
fn listings(command: &clap::Command) -> Vec<String> {
    let mut lines = Vec::new();
    for inner in command.get_subcommands() {
        let name = inner.get_name();
        lines.extend((name == "list").then(|| name.to_owned()));
        lines.extend(listings(inner).iter().map(|rest| format!("{name} {rest}")));
    }
    lines
}

/// Stands in for every backend, subscriber and collector. `/fail` answers with an error page that repeats the request's secrets.
struct Service {
    address: String,
    /// Every request, but for the bodies with spans.
    calls: Arc<Mutex<String>>,
    spans: Arc<Mutex<String>>,
}

impl Service {
    fn start() -> Service {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let service = Service { address, calls: Arc::default(), spans: Arc::default() };
        let (calls, spans) = (service.calls.clone(), service.spans.clone());
        thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let (calls, spans) = (calls.clone(), spans.clone());
                thread::spawn(move || Service::answer(stream, &calls, &spans));
            }
        });
        service
    }

    fn answer(mut stream: TcpStream, calls: &Mutex<String>, spans: &Mutex<String>) -> std::io::Result<()> {
        let mut reader = BufReader::new(&stream);
        let head: Vec<String> =
            reader.by_ref().lines().map_while(Result::ok).take_while(|it| !it.is_empty()).collect();
        let header = |name: &str| {
            head.iter().find_map(|line| Some(line.to_lowercase().strip_prefix(name)?.to_owned()))
        };
        let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
        reader.read_exact(&mut body)?;
        let Some(line) = head.first() else { return Ok(()) };
        calls.lock().unwrap().push_str(&head.join("\n"));
        let bodies = if line.contains(" /spans") { spans } else { calls };
        bodies.lock().unwrap().push_str(&text(&body));
        let (status, page) = match line.contains(" /fail") {
            true => (500, format!("{} {line}", header("x-key: ").unwrap_or_default())),
            false => (200, String::new()),
        };
        write!(
            stream,
            "HTTP/1.1 {status} -\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{page}",
            page.len()
        )
    }
}

/// The whole response.
fn request(address: &str, headers: &str, line: &str, body: &str) -> String {
    let mut stream = TcpStream::connect(address).unwrap();
    stream.set_read_timeout(Some(PATIENCE)).unwrap();
    let head = format!(
        "{line} HTTP/1.1\r\nHost: {address}\r\n{headers}\r\nContent-Type: application/json\r\nContent-Length: {}\r\nConnection: close",
        body.len()
    );
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
    let mut response = Vec::new();
    stream.read_to_end(&mut response).unwrap_or_else(|error| panic!("{line}: {error}"));
    text(&response)
}

fn body_of(response: &str) -> &str {
    response.split_once("\r\n\r\n").map_or("", |(_, body)| body)
}

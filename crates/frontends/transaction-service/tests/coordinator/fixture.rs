//! A coordinator with the HTTP services `a`, `b` and `c`.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::{Method, Request, StatusCode};
use secret::SecretUrl;
use serde_json::{Value, json};
use service_kit::outbox::{Call, CallError, Destination, Message, Outlet, Queued, Topics};
use service_kit::testing::TestCluster;
pub use service_kit::testing::until;
use service_kit::topics::{Subscriber, Topic};
use service_kit::{ApiError, Identity, Route, RouteTable, json};
use serving::http::{Body, full_body};
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Outcome, Pending, handler};
use transaction_service::{Coordinator, Outlets, RetentionTimes};
use types::assert_invariant;

pub const HOUR: Duration = Duration::from_secs(3600);

/// Makes a service wait for as long as it is set.
pub const HANG: StatusCode = StatusCode::PROCESSING;

/// Makes the outlet's step `admit` or `call` break an invariant, once.
pub const BREAK: StatusCode = StatusCode::IM_A_TEAPOT;

pub struct Fixture {
    pub cluster: TestCluster,
    pub client: Client,
    pub services: Arc<Services>,
    pub retention: RetentionTimes,
    /// Serves the services, so that they outlive a restart of the coordinator.
    _elsewhere: TestCluster,
}

#[derive(Clone)]
pub struct Client {
    pub coordinator: Arc<Coordinator>,
    table: Arc<RouteTable>,
    login: Option<String>,
}

/// They answer 200, unless told otherwise.
#[derive(Default)]
pub struct Services {
    answers: Mutex<BTreeMap<String, StatusCode>>,
    calls: Mutex<Vec<(String, Value)>>,
}

impl Fixture {
    /// Ids expire together with their records.
    pub async fn start(retention: Duration) -> Fixture {
        Fixture::keeping(RetentionTimes { records: retention, ids: retention }).await
    }

    pub async fn keeping(retention: RetentionTimes) -> Fixture {
        let (cluster, elsewhere) = (TestCluster::start().await, TestCluster::start().await);
        let services = Arc::new(Services::default());
        let routes = vec![Route::fallback("/", Access::Public, handler(&services, Services::answer))];
        let address = elsewhere.serve(elsewhere.table(routes)).await;
        let client = Client::of(&cluster, &services, retention).await;
        for name in ["a", "b", "c"] {
            client.ok("resources", json!({ "name": name, "url": format!("http://{address}/{name}") })).await;
        }
        let fixture = Fixture { cluster, client, services, retention, _elsewhere: elsewhere };
        fixture.subscribe(&["t"]).await;
        fixture
    }

    /// Replaces the subscribers of the topic `t`, as dtm's API would store them. The URL `s` with the id 1 is `s#1`.
    pub async fn subscribe(&self, subscriptions: &[&str]) {
        let subscriber = |subscription: &&str| {
            let (url, id) = subscription.split_once('#').unwrap_or((subscription, ""));
            Subscriber { url: url.into(), id: id.parse().ok(), ..Subscriber::default() }
        };
        let system = self.cluster.host.system().unwrap();
        let mut topic = Topic::read(&system, "t").await.unwrap();
        topic.subscribers = subscriptions.iter().map(subscriber).collect();
        assert!(system.txn(topic.to_write().unwrap()).await.unwrap().1.succeeded);
    }

    /// Drops the coordinator as a crash would, and starts another.
    pub async fn fail_over(&mut self) {
        self.cluster.restart_services();
        self.client = Client::of(&self.cluster, &self.services, self.retention).await;
    }
}

impl Client {
    async fn of(cluster: &TestCluster, services: &Arc<Services>, retention: RetentionTimes) -> Client {
        let outlets = Outlets { topics: services.clone(), redis: services.clone() };
        let coordinator = Coordinator::start(&cluster.host, retention, outlets);
        let client = Client { table: cluster.table(coordinator.routes()), coordinator, login: None };
        until(async || client.as_user("root").get("resources").await.0 == StatusCode::OK).await;
        client
    }

    /// Passwords equal names.
    pub fn as_user(&self, name: &str) -> Client {
        Client { login: Some(BASE64_STANDARD.encode(format!("{name}:{name}"))), ..self.clone() }
    }

    pub async fn send(&self, method: Method, path: &str, body: String) -> (StatusCode, Value) {
        let mut request = Request::builder().method(method).uri(format!("/althing/v1/{path}"));
        if let Some(login) = &self.login {
            request = request.header("authorization", format!("Basic {login}"));
        }
        let response = self.table.answer(request.body(full_body(body)).unwrap()).await;
        (response.status(), json::read(response.into_body()).await.unwrap())
    }

    pub async fn get(&self, path: &str) -> (StatusCode, Value) {
        self.send(Method::GET, path, String::new()).await
    }

    pub async fn post(&self, path: &str, body: Value) -> (StatusCode, Value) {
        self.send(Method::POST, path, body.to_string()).await
    }

    pub async fn ok(&self, path: &str, body: Value) -> Value {
        let (status, answer) = self.post(path, body).await;
        assert_eq!(status, StatusCode::OK, "{answer:#}");
        answer
    }

    /// Returns the error's message.
    pub async fn refused(&self, path: &str, body: Value, code: &str) -> String {
        let (_, answer) = self.post(path, body).await;
        assert_eq!(answer["error"], code, "{answer:#}");
        answer["message"].as_str().unwrap().to_owned()
    }

    /// Returns the path of a new step-by-step transaction.
    pub async fn begin(&self, settings: Value) -> String {
        format!("transactions/{}", self.ok("transactions/begin", settings).await["id"].as_str().unwrap())
    }

    pub fn run_in_background(&self, body: Value) -> tokio::task::JoinHandle<(StatusCode, Value)> {
        let client = self.clone();
        tokio::spawn(async move { client.post("transactions", body).await })
    }

    /// Waits until a field of the transaction `t` has a value, and returns the transaction.
    pub async fn when(&self, field: &str, value: impl Into<Value>) -> Value {
        let value = value.into();
        until(async || self.get("transactions/t").await.1[field] == value).await;
        self.get("transactions/t").await.1
    }

    pub fn metrics(&self) -> String {
        let mut text = Text::default();
        self.coordinator.write_metrics(&mut text);
        text.finish()
    }
}

impl Services {
    /// `step` is like `a/prepare`.
    pub fn set(&self, step: &str, status: StatusCode) {
        self.answers.lock().unwrap().insert(step.to_owned(), status);
    }

    /// What a service was asked, without immediate repetitions.
    pub fn steps(&self, service: &str) -> Vec<String> {
        let calls = self.calls.lock().unwrap();
        let steps = calls.iter().filter_map(|(step, _)| step.strip_prefix(&format!("{service}/")));
        let mut steps: Vec<String> = steps.map(str::to_owned).collect();
        steps.dedup();
        steps
    }

    pub fn bodies(&self, step: &str) -> Vec<Value> {
        self.calls
            .lock()
            .unwrap()
            .iter()
            .filter(|(called, _)| called == step)
            .map(|(_, body)| body.clone())
            .collect()
    }

    pub async fn called(&self, step: &str) {
        until(async || !self.bodies(step).is_empty()).await;
    }

    fn takes_break(&self, step: &str) -> bool {
        self.answers.lock().unwrap().remove(step) == Some(BREAK)
    }

    fn status(&self, step: &str) -> StatusCode {
        self.answers.lock().unwrap().get(step).copied().unwrap_or(StatusCode::OK)
    }
}

impl Services {
    async fn answer(self: Arc<Self>, _: Identity, request: Request<Body>) -> Outcome {
        let step = request.uri().path()[1..].to_owned();
        let body = json::read(request.into_body()).await.unwrap();
        self.calls.lock().unwrap().push((step.clone(), body));
        while self.status(&step) == HANG {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        Ok(json::response(self.status(&step), &"as told"))
    }
}

/// A batch for the list `d` is the step `batch/d`. A stream panics.
impl Outlet for Services {
    fn admit(&self, _: &Identity, _: &Destination) -> Result<(), ApiError> {
        Ok(())
    }

    fn deliver<'a>(
        &'a self,
        destination: &'a Destination,
        batch: &'a [Queued],
    ) -> Pending<'a, Result<(), ApiError>> {
        let Destination::List { key: name, .. } = destination else { panic!("a planted fault in an outlet") };
        let step = format!("batch/{name}");
        let result = batch.iter().try_for_each(|it| self.take(&step, &it.message, &it.position));
        Box::pin(async { result })
    }
}

/// A call to the URL `s` is the step `topic/s`.
impl Topics for Services {
    fn admit(&self, _: &Identity, _: &str) -> Result<(), ApiError> {
        assert_invariant!(!self.takes_break("admit"), InRequest, "as told");
        Ok(())
    }

    fn check_url<'a>(&'a self, _: &'a SecretUrl) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async { Ok(()) })
    }

    fn call<'a>(&'a self, Call { subscriber, message, .. }: Call<'a>) -> Pending<'a, Result<(), CallError>> {
        Box::pin(async move {
            assert_invariant!(!self.takes_break("call"), InTask, "as told");
            if self.status(&format!("message/{}", message.body)) == HANG {
                std::future::pending::<()>().await;
            }
            let step = format!("topic/{}", subscriber.url.expose());
            let retry_after = (self.status(&step) == StatusCode::TOO_MANY_REQUESTS).then_some(Duration::MAX);
            let is_outage = self.status(&step) != StatusCode::OK;
            let taken = self.take(&step, message, "");
            taken.map_err(|error| CallError { reason: error.message, retry_after, is_outage })
        })
    }
}

impl Services {
    /// The message `m` can also be refused as `message/m`.
    fn take(&self, step: &str, message: &Message, position: &str) -> Result<(), ApiError> {
        if [step, &format!("message/{}", message.body)].iter().any(|step| self.status(step) != StatusCode::OK)
        {
            return Err(ApiError::unavailable("as told"));
        }
        self.calls.lock().unwrap().push((step.to_owned(), json!([message.id, message.body, position])));
        Ok(())
    }
}

/// The transaction `t`, which sends each service its name.
pub fn transaction(protocol: &str, services: &[&str]) -> Value {
    json!({ "id": "t", "protocol": protocol, "operations": calls(services)["operations"] })
}

pub fn calls(services: &[&str]) -> Value {
    json!({ "operations": services.iter().map(|name| json!({ "resource": name, "payload": name })).collect::<Value>() })
}

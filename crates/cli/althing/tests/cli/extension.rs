//! A model and a service that no other crate knows run beside the built-in ones.

use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use bytes::Bytes;
use client::Client;
use config::ports::BoundPort;
use config::settings::Settings;
use http::Request;
use http_body_util::BodyExt;
use keyspaces::export::{self, Export, Exporter, Stopped};
use keyspaces::fork::OnFork;
use keyspaces::{GroupId, Keyspace, Keyspaces, Model, ReplicaHandle, RunningGroup, Started, Usage};
use member::{Context, Frontend, Member, ServedModel, Service, Setup};
use node::{Binding, Keyring, MachineHandle, Node, OfflineMember, RepairError, Source, StartError};
use report::failure::Failure;
use serde_json::{Value, json};
use service_kit::{ApiError, Identity, Importer, Route};
use serving::health::{Condition, Report};
use serving::http::{Body, full_body};
use serving::prometheus::{Collector, Text};
use serving::routes::{Access, Operation, Outcome, Pending, handler};
use state_machine::{
    EntryContext, Fatal, Header, InstallError, LeaderTimers, Record, RecordIter, Records, Snapshot, Space,
    StateMachine,
};
use types::{Now, Time};

use crate::process::free_port;

#[test]
fn a_new_model_and_service_appear_in_status_backup_and_openapi() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let _runtime = runtime.enter();
    let dir = tempfile::tempdir().unwrap();
    let (source, from) = start(&dir.path().join("source"));
    let (target, to) = start(&dir.path().join("target"));
    runtime.block_on(async {
        assert!(source.context().ready().await && target.context().ready().await);
        source.context().keyspaces.ensure("notes", "register").await.unwrap();
        Registers(source.context().keyspaces.clone()).import("notes", full_body("hello")).await.unwrap();

        let status = get(&from, "/althing/v1/status").await;
        let replica = json!({ "keyspace": "notes", "shard": 0, "size_bytes": 5, "quota_bytes": 0 });
        assert!(
            status["models"]
                .as_array()
                .unwrap()
                .contains(&json!({ "name": "register", "replicas": [replica] })),
            "{status}"
        );
        assert!(status["services"].as_array().unwrap().contains(&json!("greeter")), "{status}");

        let shown = althing(&from, "status");
        assert!(shown.lines().any(|line| line.contains("notes") && line.contains("register")), "{shown}");
        assert!(shown.contains(", greeter") && shown.contains("it has greeted too many"), "{shown}");
        let findings = althing(&from, "doctor");
        assert!(
            findings.contains("it has greeted too many") && findings.contains("let it rest"),
            "{findings}"
        );

        assert_eq!(get(&from, "/greeting").await, "hello");
        let openapi = get(&from, "/althing/v1/openapi.json").await;
        assert_eq!(openapi["paths"]["/greeting"]["get"]["operationId"], "greet");

        let backup = dir.path().join("backup");
        backup_files::save_all(migrate::FORMATS, &from, &backup, None).await.unwrap();
        migrate::import(&to, backup.to_str().unwrap(), &Default::default()).await.unwrap();
        let restored = target.context().keyspaces.open("notes").await.unwrap();
        assert_eq!(value(&restored.groups[0]).unwrap(), "hello");

        source.stop().await;
        target.stop().await;
    });
}

fn start(data_dir: &Path) -> (Member, Client) {
    let [clients, peers] = [(); 2].map(|()| format!("127.0.0.1:{}", free_port()));
    let flags = [
        ("data-dir", data_dir.display().to_string()),
        ("listen-client-urls", format!("http://{clients}")),
        ("listen-peer-urls", format!("http://{peers}")),
    ];
    let mut settings = Settings::gather(&flags.into(), None, []).unwrap();
    let config = config::configure(&mut settings).unwrap();
    let (mut models, mut services) =
        built_in::parts(built_in::Options::from_settings(&settings, &config).unwrap());
    models.push(ServedModel::new(RegisterModel, |context, _| Frontend {
        serve_port: Box::new(|_, _, _, _| {}),
        importer: Some(Arc::new(Registers(context.keyspaces.clone()))),
    }));
    services.push(Arc::new(Greeter));
    (Member::start(config, models, services).unwrap(), Client::to(&[clients]))
}

async fn get(client: &Client, path: &str) -> Value {
    client.api_get(path).await.unwrap_or_else(|_| panic!("GET {path} failed"))
}

fn althing(member: &Client, command: &str) -> String {
    let output = crate::process::run(&[command, "--endpoints", &member.each()[0].0]);
    String::from_utf8(output.stdout).unwrap()
}

struct Greeter;

impl Collector for Greeter {
    fn write_metrics(&self, _: &mut Text) {}

    fn report_health(&self, report: &mut Report) {
        report.add(Condition::warning("tired", "it has greeted too many", "let it rest"));
    }
}

impl Greeter {
    async fn greet(self: Arc<Self>, _: Identity, _: Request<Body>) -> Outcome {
        Ok(service_kit::json::ok(&"hello"))
    }
}

impl Service for Greeter {
    fn name(&self) -> &'static str {
        "greeter"
    }

    fn on_fork(&self) -> Option<Arc<dyn service_kit::fork::OpenWork>> {
        None
    }

    fn start(&self, _: &Context, setup: &mut Setup, _: Option<BoundPort>) -> Result<(), Failure> {
        let operation = Operation::new("greeter", "greet", "Greet").status(200, "A greeting.");
        setup.collectors.push(Arc::new(Greeter));
        setup.routes.push(Route::get(
            "/greeting",
            Access::User,
            Some(operation),
            handler(&Arc::new(Greeter), Greeter::greet),
        ));
        Ok(())
    }
}

/// A keyspace is one value, which each command replaces.
struct RegisterModel;

impl Model for RegisterModel {
    fn name(&self) -> &'static str {
        "register"
    }

    fn on_fork(&self) -> OnFork {
        OnFork::Nothing
    }

    fn start_group(
        &self,
        config: node::Config,
        _: &Keyspace,
        _: usize,
        _: u64,
    ) -> Result<Started, StartError> {
        let (node, handle) = Node::start(&config, RegisterModel)?;
        Ok(Started { node, handle: Arc::new(RegisterReplica(handle)) })
    }

    fn open_offline(&self, directory: &Path, keys: Option<&Keyring>) -> Result<OfflineMember, RepairError> {
        OfflineMember::open(directory, RegisterModel, keys)
    }

    fn exporter(&self) -> Option<Arc<dyn Exporter>> {
        Some(Arc::new(RegisterModel))
    }
}

impl Exporter for RegisterModel {
    fn running<'a>(
        &'a self,
        keyspaces: &'a Keyspaces,
        id: GroupId,
        _: &'a export::Request,
    ) -> Pending<'a, io::Result<Export>> {
        Box::pin(async move { file(value(&keyspaces.group(id).unwrap()).unwrap()) })
    }

    fn stopped(&self, stopped: &Stopped<'_>) -> io::Result<Export> {
        let state =
            OfflineMember::replay(stopped.replica, RegisterModel, stopped.keys).map_err(io::Error::other)?;
        file(state.lock().unwrap().clone())
    }
}

fn file(value: Bytes) -> io::Result<Export> {
    backup::keyspace_file("register", Export::written_by(move |out| out.write_all(&value)))
}

impl Binding for RegisterModel {
    type Machine = Register;

    fn source(&self) -> Source<Register> {
        Source::Memory(Register::default())
    }

    fn timers(&self) -> Box<dyn LeaderTimers<Register>> {
        Box::new(NoTimers)
    }
}

struct RegisterReplica(MachineHandle<Register>);

impl ReplicaHandle for RegisterReplica {
    fn usage(&self) -> Usage {
        Usage { size_bytes: self.0.reader().lock().unwrap().len() as u64, quota_bytes: 0 }
    }
}

fn value(group: &RunningGroup) -> Option<Bytes> {
    Some(group.machine::<RegisterReplica>()?.0.reader().lock().unwrap().clone())
}

struct Registers(Keyspaces);

impl Registers {
    async fn group(&self, keyspace: &str) -> Arc<RunningGroup> {
        self.0.open(keyspace).await.unwrap().groups[0].clone()
    }
}

impl Importer for Registers {
    fn is_empty<'a>(&'a self, keyspace: &'a str) -> Pending<'a, Result<bool, ApiError>> {
        Box::pin(async move { Ok(value(&*self.group(keyspace).await).unwrap().is_empty()) })
    }

    fn import<'a>(&'a self, keyspace: &'a str, data: Body) -> Pending<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let (group, data) = (self.group(keyspace).await, data.collect().await.unwrap().to_bytes());
            let RegisterReplica(machine) = group.machine().unwrap();
            machine.propose(&data, Duration::from_secs(30)).await.unwrap();
            Ok(())
        })
    }
}

const VALUE: Space = Space(1);

#[derive(Default)]
struct Register {
    value: Bytes,
    committed: Arc<Mutex<Bytes>>,
}

impl StateMachine for Register {
    type Command = Bytes;
    type Reply = ();
    type Changes = ();
    type Reader = Arc<Mutex<Bytes>>;
    type Snapshot = RegisterSnapshot;

    fn apply(
        &mut self,
        _: &EntryContext,
        commands: Vec<Option<Bytes>>,
        replies: &mut Vec<()>,
    ) -> Result<(), Fatal> {
        replies.extend(commands.iter().map(drop));
        if let Some(last) = commands.into_iter().flatten().next_back() {
            self.value = last;
        }
        Ok(())
    }

    fn commit(&mut self, _: &Header) -> Result<(), Fatal> {
        *self.committed.lock().unwrap() = self.value.clone();
        Ok(())
    }

    fn reader(&self) -> Self::Reader {
        self.committed.clone()
    }

    fn snapshot(&self, header: &Header) -> Result<RegisterSnapshot, Fatal> {
        Ok(RegisterSnapshot([
            header.to_record(),
            Record { space: VALUE, key: "value".into(), value: self.value.clone() },
        ]))
    }

    fn restore(&mut self, records: &mut Records<'_>) -> Result<Header, InstallError> {
        let mut all = Vec::new();
        while let Some(chunk) = records.next_chunk()? {
            all.extend(chunk);
        }
        let header = Header::from_record(&all[0])?;
        self.value = all[1].value.clone();
        self.commit(&header)?;
        Ok(header)
    }

    fn is_readable(record: &Record) -> bool {
        record.space == VALUE
    }
}

struct RegisterSnapshot([Record; 2]);

impl Snapshot for RegisterSnapshot {
    fn records(&self, after: Option<(Space, Bytes)>) -> Result<RecordIter<'_>, Fatal> {
        let is_above = move |record: &&Record| Some((record.space, record.key.clone())) > after;
        Ok(Box::new(self.0.iter().filter(is_above).cloned().map(Ok)))
    }
}

struct NoTimers;

impl LeaderTimers<Register> for NoTimers {
    fn lead(&mut self, _: Now, _: &Register) -> Result<(), Fatal> {
        Ok(())
    }

    fn follow(&mut self) {}

    fn observe(&mut self, _: Now, _: &Register, (): &()) {}

    fn deadline(&self) -> Option<Time> {
        None
    }

    fn fire(&mut self, _: Now, _: &Register) -> Option<Bytes> {
        None
    }
}

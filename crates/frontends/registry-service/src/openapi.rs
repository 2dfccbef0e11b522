//! The OpenAPI operations below `/althing/v1/registry/`.

use etcd_machine::Revision;
use serving::routes::{Operation, Schema};

use crate::feed::Page;
use crate::http_sd::TargetGroup;
use crate::state::WriteSet;

pub(crate) fn list_instances() -> Operation {
    Operation::new("registry", "listInstances", "List the registered instances and their health")
        .query("service", Schema::STRING, "Only this service.")
        .response(
            200,
            "The instances, by service, node and id.",
            Schema::literal(
                r##"{
                "type": "object",
                "required": ["revision", "instances"],
                "properties": {
                    "revision": {"type": "integer"},
                    "instances": {"type": "array", "items": {"$ref": "#/components/schemas/RegistryInstance"}}
                }
            }"##,
                &[REGISTRY_INSTANCE],
            ),
        )
}

pub(crate) fn register_instance() -> Operation {
    Operation::new(
        "registry",
        "registerInstance",
        "Register an instance, replacing the one with the same id and its checks",
    )
    .query(
        "derive-id",
        Schema::STRING,
        "If present, an instance on the members' shared node gets the id NAME-ADDRESS-PORT in place of the definition's.",
    )
    .body(REGISTRY_DEFINITION)
    .response(200, "Where it was registered.", REGISTRY_KEY)
}

pub(crate) fn deregister_instance() -> Operation {
    Operation::new("registry", "deregisterInstance", "Remove an instance and its checks")
        .required_query("id", Schema::STRING, "The instance's id.")
        .query("node", Schema::STRING, "Its node; by default the node of this endpoint.")
        .response(200, "What was removed.", REGISTRY_KEY)
}

pub(crate) fn list_prometheus_targets() -> Operation {
    Operation::new("registry", "listPrometheusTargets", "List targets for Prometheus' HTTP service discovery")
        .query("service", Schema::STRING, "Only this service.")
        .query("tag", Schema::STRING, "Only instances with this tag.")
        .response(200, "One group for each instance that has a port.", Schema::of::<Vec<TargetGroup>>())
}

pub(crate) fn follow_catalog() -> Operation {
    Operation::new(
        "registry",
        "followCatalog",
        "For agents: all rows of the catalog, or the changes after a revision",
    )
    .query("after", Schema::of::<Revision>(), "The revision of the previous answer.")
    .response(
        200,
        "A snapshot, or the changes; none if 20 seconds passed without one.",
        Schema::of::<Page>(),
    )
}

pub(crate) fn catalog_version() -> Operation {
    Operation::new("registry", "catalogVersion", "For agents: the revision of the catalog's last change")
        .response(200, "The revision.", Schema::of::<Revision>())
}

pub(crate) fn ping() -> Operation {
    Operation::new(
        "registry",
        "pingMember",
        "For agents: whether this member can serve waits for fresh state",
    )
    .response(200, "True. A member that is cut off from the leader answers 503.", Schema::of::<bool>())
}

pub(crate) fn caller_rights() -> Operation {
    Operation::new("registry", "callerRights", "For agents: the permissions of the caller").response(
        200,
        "The permissions in an internal encoding, or null for all.",
        Schema::of::<Option<String>>(),
    )
}

pub(crate) fn commit_catalog() -> Operation {
    Operation::new(
        "registry",
        "commitCatalog",
        "For agents: change rows of the catalog if others are unchanged",
    )
    .body(Schema::of::<WriteSet>())
    .response(
        200,
        "The revision of the commit, or null if a guard did not hold.",
        Schema::of::<Option<Revision>>(),
    )
}

const REGISTRY_INSTANCE: Schema = Schema::named(
    "RegistryInstance",
    r#"{
        "type": "object",
        "required": ["service", "id", "node", "address", "port", "weight", "status"],
        "properties": {
            "service": {"type": "string"},
            "id": {"type": "string"},
            "node": {"type": "string"},
            "address": {"type": "string"},
            "port": {"type": "integer"},
            "tags": {"type": "array", "items": {"type": "string"}},
            "meta": {"type": "object", "additionalProperties": {"type": "string"}},
            "zone": {"type": "string"},
            "weight": {"type": "integer", "description": "In its current status; 0 means no traffic."},
            "draining": {"type": "boolean", "description": "Whether it gets only its sticky sessions."},
            "status": {"type": "string", "enum": ["passing", "warning", "critical"]},
            "checks": {
                "type": "array",
                "items": {
                    "type": "object",
                    "properties": {
                        "id": {"type": "string"},
                        "status": {"type": "string", "enum": ["passing", "warning", "critical"]},
                        "output": {"type": "string"}
                    }
                }
            }
        }
    }"#,
    &[],
);

const REGISTRY_DEFINITION: Schema = Schema::named(
    "RegistryDefinition",
    r#"{
        "description": "A service definition as in Consul's PUT /v1/agent/service/register. These are its main fields.",
        "type": "object",
        "required": ["Name"],
        "properties": {
            "Name": {"type": "string"},
            "ID": {"type": "string", "description": "By default the name."},
            "Address": {"type": "string", "description": "By default the caller's address."},
            "Port": {"type": "integer"},
            "Tags": {"type": "array", "items": {"type": "string"}},
            "Meta": {"type": "object", "additionalProperties": {"type": "string"}},
            "Locality": {"type": "object", "properties": {"Zone": {"type": "string"}}},
            "Weights": {
                "type": "object",
                "properties": {"Passing": {"type": "integer"}, "Warning": {"type": "integer"}}
            },
            "Check": {
                "type": "object",
                "properties": {
                    "TTL": {"type": "string"},
                    "HTTP": {"type": "string"},
                    "TCP": {"type": "string"},
                    "GRPC": {"type": "string"},
                    "Interval": {"type": "string"},
                    "Timeout": {"type": "string"},
                    "DeregisterCriticalServiceAfter": {"type": "string"}
                }
            }
        }
    }"#,
    &[],
);

const REGISTRY_KEY: Schema = Schema::named(
    "RegistryKey",
    r#"{
        "type": "object",
        "required": ["node", "id"],
        "properties": {
            "node": {"type": "string"},
            "id": {"type": "string"},
            "replaced": {"type": "string", "description": "After a registration: the other address that this id had before."}
        }
    }"#,
    &[],
);

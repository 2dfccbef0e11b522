//! The OpenAPI operations of the dashboard.

use serving::routes::{Operation, Schema};

use crate::cluster::{Gateways, Overview, Series};
use crate::keys::{KeyRights, Listing, Value};
use crate::services::Services;
use crate::session::{Credentials, Login, Session};

/// `GET /althing/v1/dashboard/session`.
pub(crate) fn dashboard_session() -> Operation {
    Operation::new("dashboard", "dashboardSession", "Who the caller is; answers without credentials too")
        .response(200, "The caller.", Schema::of::<Session>())
}

/// `POST /althing/v1/dashboard/session`.
pub(crate) fn dashboard_log_in() -> Operation {
    Operation::new("dashboard", "dashboardLogIn", "Exchange a password for a token")
        .body(Schema::of::<Credentials>())
        .response(200, "The token.", Schema::of::<Login>())
}

/// `DELETE /althing/v1/dashboard/session`.
pub(crate) fn dashboard_log_out() -> Operation {
    Operation::new("dashboard", "dashboardLogOut", "End the login whose token the request shows")
        .status(200, "Every member that reaches a quorum refuses the token.")
        .error(400, "The request shows a password, a certificate or a lasting token.")
        .error(
            412,
            "`not_upgraded`: only this member refuses the token, because the cluster is below version 8.",
        )
}

/// `GET /althing/v1/dashboard/cluster`.
pub(crate) fn dashboard_cluster() -> Operation {
    Operation::new(
        "dashboard",
        "dashboardCluster",
        "Every member's state and counters, and the keyspaces' leaders; needs no quorum",
    )
    .response(200, "Ids are hexadecimal.", Schema::of::<Overview>())
}

/// `GET /althing/v1/dashboard/gateways`.
pub(crate) fn dashboard_gateways() -> Operation {
    Operation::new(
        "dashboard",
        "dashboardGateways",
        "The counters and breakers of each member's gateway, for the routes that the caller may read",
    )
    .response(200, "Up to 200 routes for each gateway.", Schema::of::<Gateways>())
}

/// `GET /althing/v1/dashboard/history`.
pub(crate) fn dashboard_history() -> Operation {
    Operation::new("dashboard", "dashboardHistory", "Rates, errors, latency and resources of up to a day")
        .query("range", Schema::STRING, "10m (the default), 1h or 24h.")
        .query("member", Schema::STRING, "A member's hexadecimal id; by default the sum of all that answer.")
        .response(200, "A member's history begins when its process starts.", Schema::of::<Series>())
}

/// `GET /althing/v1/dashboard/services`.
pub(crate) fn dashboard_services() -> Operation {
    Operation::new(
        "dashboard",
        "dashboardServices",
        "Count each service's instances by health; needs no quorum",
    )
    .response(200, "The services, by name.", Schema::of::<Services>())
}

/// `GET /althing/v1/dashboard/keys`.
pub(crate) fn dashboard_keys() -> Operation {
    Operation::new(
        "dashboard",
        "dashboardKeys",
        "List a page of the keys that the caller may read, as this member has applied them",
    )
    .query("keyspace", Schema::STRING, "An etcd or Redis keyspace; by default `default`.")
    .query("db", Schema::INTEGER, "The Redis database; by default 0.")
    .query("prefix", Schema::STRING, "Only keys that start with this. \\xNN is a byte, and \\\\ a backslash.")
    .query(
        "pattern",
        Schema::STRING,
        "In Redis, instead of prefix: keys that match this as in SCAN, or start with it.",
    )
    .query("cursor", Schema::STRING, "The previous page's next.")
    .response(
        200,
        "In etcd, keys that share their next segment up to a slash are one folder.",
        Schema::of::<Listing>(),
    )
}

/// `GET /althing/v1/dashboard/value`.
pub(crate) fn dashboard_value() -> Operation {
    Operation::new(
        "dashboard",
        "dashboardValue",
        "Read the start of one value, as this member has applied it",
    )
    .query("keyspace", Schema::STRING, "An etcd or Redis keyspace; by default `default`.")
    .query("db", Schema::INTEGER, "The Redis database; by default 0.")
    .required_query("key", Schema::STRING, "The key. \\xNN is a byte, and \\\\ a backslash.")
    .response(
        200,
        "An etcd key has its revisions and lease too; a Redis key its kind, len, ttl_ms and up to 100 items.",
        Schema::of::<Value>(),
    )
}

/// `GET /althing/v1/dashboard/rights`.
pub(crate) fn dashboard_rights() -> Operation {
    Operation::new("dashboard", "dashboardRights", "Whether the caller may write a key, which need not exist")
        .query("keyspace", Schema::STRING, "By default `default`; `system` stands for Consul's KV.")
        .required_query("key", Schema::STRING, "The key. \\xNN is a byte, and \\\\ a backslash.")
        .response(200, "Asking is no denial, and is not audited.", Schema::of::<KeyRights>())
}

/// `PUT /althing/v1/dashboard/value`.
pub(crate) fn dashboard_edit() -> Operation {
    let summary = "Replace an etcd value, a Redis string or a memcached item; it keeps its lease or expiry";
    of_change(Operation::new("dashboard", "dashboardEdit", summary))
        .body_as("application/octet-stream", Schema::ANY)
}

/// `DELETE /althing/v1/dashboard/value`.
pub(crate) fn dashboard_delete() -> Operation {
    of_change(Operation::new("dashboard", "dashboardDelete", "Delete one key"))
}

fn of_change(operation: Operation) -> Operation {
    operation
        .description(
            "The caller must be allowed to read and write the key. The change is written to the audit log.",
        )
        .query("keyspace", Schema::STRING, "An etcd or Redis keyspace; by default `default`.")
        .query("db", Schema::INTEGER, "The Redis database; by default 0.")
        .required_query("key", Schema::STRING, "The key. \\xNN is a byte, and \\\\ a backslash.")
        .required_query(
            "if_tag",
            Schema::STRING,
            "The tag of the value that was read, * for any value, or none to create the key.",
        )
        .status(200, "Done.")
        .error(409, "The key has changed or is gone. Nothing was written.")
}

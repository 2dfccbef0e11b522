//! The OpenAPI operations of the coordinator.

use api_types::outbox::{
    Backlogs, Discarded, Messages, Retried, SetAsideMessages, SubscriptionView, Subscriptions,
};
use api_types::transaction::{ResourceList, TransactionList};
use serving::routes::{Operation, Schema};
use transaction_contract::xid::TransactionId;

use super::enlist::{Enlist, Enlistment};
use super::inspect::Resolve;
use super::join::{Finished, Shared};
use super::outbox::Discard;
use super::resources::{self, Add, Removed, Role};
use super::subscriptions::{Selection, Settings};
use super::transactions::{Begin, Closing, Create, GivingUp, Operations, Results};
use super::view::{Refusal, View};

const NAME: Schema = Schema::of::<TransactionId>();
const TRANSACTION: Schema = Schema::of::<View<'_>>();
const RESOURCE: Schema = Schema::of::<resources::View>();
const SUBSCRIPTION: Schema = Schema::of::<SubscriptionView>();
const REFUSAL: Schema = Schema::of::<Refusal<'_>>();
const OFFER: &str =
    "Up to 8 databases that the transaction may use, separated by commas. Their branches are in `offered`.";
const REFUSED: &str = "The error `aborted` or `heuristic`, with the transaction's fields; `conflict`, if it has committed already; or `already_committed`, if another attempt at its id has.";

pub fn list_transactions() -> Operation {
    Operation::new(
        "transactions",
        "listTransactions",
        "List the caller's open and recent transactions; root sees all",
    )
    .query("open", Schema::of::<bool>(), "Only those that are unfinished or have unacknowledged damage.")
    .query("limit", Schema::of::<usize>(), "From 1 to 1000; by default, 100.")
    .response(
        200,
        "Open ones first, oldest first; then finished ones, newest first.",
        Schema::of::<TransactionList<View<'_>>>(),
    )
}

pub fn run_transaction() -> Operation {
    Operation::new("transactions", "runTransaction", "Run a whole transaction")
        .body(Schema::of::<Create>())
        .response(200, "It committed.", TRANSACTION)
        .response(409, REFUSED, REFUSAL)
}

pub fn begin_transaction() -> Operation {
    Operation::new("transactions", "beginTransaction", "Begin a step-by-step transaction")
        .description("While another attempt at `id` runs, it waits up to 5 s, and then answers 503 with `in_progress`. Repeat it then.")
        .query("offer", Schema::of::<String>(), OFFER)
        .query("votes", Schema::of::<bool>(), "The client runs all statements of its branches, and sends `votes`. It then gets fewer statements.")
        .query("fingerprint", Schema::of::<String>(), "A digest of the work. Another attempt at `id` with a different one gets 422.")
        .body(Schema::of::<Begin>())
        .response(200, "The active transaction, with its id.", TRANSACTION)
        .response(409, "The error `aborted` or `heuristic`, with the transaction's fields; or `already_committed`, for `id`.", REFUSAL)
}

pub fn show_transaction() -> Operation {
    Operation::new("transactions", "showTransaction", "Show a transaction with its timeline")
        .description("An assigned id that is too old to tell gets 410 with `forgotten`: it may have committed. A client's own id is known for `--id-retention`.")
        .path("id", Schema::of::<String>(), "An assigned id, or the client's own.")
        .response(200, "The transaction.", TRANSACTION)
}

pub fn execute_operations() -> Operation {
    step("executeOperations", "Read and write in an active transaction")
        .description("A failing operation aborts the transaction. Do not repeat this request after a lost answer: abort instead.")
        .path("id", NAME, "")
        .body(Schema::of::<Operations>())
        .response(200, "They ran.", Schema::of::<Results>())
        .response(409, REFUSED, REFUSAL)
}

pub fn enlist_branch() -> Operation {
    step("enlistBranch", "Add a branch that the application runs on its own connection")
        .description("The commit aborts unless every enlisted branch is prepared. Do not repeat this request after a lost answer: abort instead.")
        .path("id", NAME, "")
        .body(Schema::of::<Enlist>())
        .response(200, "The branch's name, and the statements to run.", Schema::of::<Enlistment>())
        .response(409, REFUSED, REFUSAL)
}

pub fn share_transaction() -> Operation {
    step("shareTransaction", "Add a part that another service does")
        .description("The commit aborts unless every part is finished. Do not repeat this request after a lost answer: abort instead.")
        .path("id", NAME, "")
        .response(200, "The part.", Schema::of::<Shared>())
        .response(409, REFUSED, REFUSAL)
}

pub fn finish_part() -> Operation {
    step(
        "finishTransactionPart",
        "Report that a joined service has sent its writes and prepared its branches",
    )
    .description("Repeat it until it is answered. Only `aborted` and 404 mean that the part has no effect.")
    .path("id", NAME, "")
    .response(200, "The part is finished.", Schema::of::<Finished>())
    .response(409, REFUSED, REFUSAL)
}

/// A step that a joined service may take.
fn step(id: &'static str, summary: &'static str) -> Operation {
    Operation::new("transactions", id, summary)
        .query("part", Schema::of::<String>(), "For a service that joins: the secret from `share`.")
        .query(
            "joiner",
            Schema::of::<String>(),
            "With `part`: a random name. Only the first joiner of a part is admitted.",
        )
}

pub fn commit_transaction() -> Operation {
    Operation::new("transactions", "commitTransaction", "Commit a step-by-step transaction")
        .description(
            "May be repeated. 404 means that a change of leader rolled it back. An id that is too old to tell gets 410 with `forgotten`, and one that may be from a lost history gets 504.",
        )
        .path("id", NAME, "")
        .query(
            "chain",
            Schema::of::<bool>(),
            "After the commit, repeat this transaction's `begin`, and answer it in `next`.",
        )
        .query("offer", Schema::of::<String>(), "With `chain`: it replaces that of `begin`.")
        .optional_body(Schema::of::<Closing>())
        .response(200, "It committed.", TRANSACTION)
        .response(409, REFUSED, REFUSAL)
}

pub fn abort_transaction() -> Operation {
    step("abortTransaction", "Roll back a transaction")
        .path("id", NAME, "")
        .optional_body(Schema::of::<GivingUp>())
        .response(200, "It aborted.", TRANSACTION)
        .response(409, REFUSED, REFUSAL)
}

pub fn resolve_transaction() -> Operation {
    Operation::new(
        "transactions",
        "resolveTransaction",
        "Finish a stuck transaction, or acknowledge its damage (root)",
    )
    .path("id", NAME, "")
    .body(Schema::of::<Resolve>())
    .response(200, "The transaction, with its timeline.", TRANSACTION)
}

pub fn list_outbox() -> Operation {
    Operation::new("transactions", "listOutbox", "List the destinations for which messages wait (root)")
        .response(200, "The destinations.", Schema::of::<Backlogs>())
}

pub fn show_outbox() -> Operation {
    Operation::new(
        "transactions",
        "listOutboxMessages",
        "List the messages that wait for a destination (root)",
    )
    .required_query(
        "destination",
        Schema::of::<String>(),
        "`topic:NAME`, `stream:KEYSPACE:KEY` or `list:KEYSPACE:KEY`.",
    )
    .query(
        "subscriber",
        Schema::of::<String>(),
        "Only those that the subscriber with this name or URL lacks.",
    )
    .query("from", Schema::of::<String>(), "The field `next` of the answer before.")
    .response(200, "The messages, oldest first.", Schema::of::<Messages>())
}

pub fn discard_outbox() -> Operation {
    Operation::new(
        "transactions",
        "discardOutboxMessages",
        "Give up messages that wait for a destination (root)",
    )
    .body(Schema::of::<Discard>())
    .response(
        200,
        "They are gone. One whose delivery was under way may still arrive.",
        Schema::of::<Discarded>(),
    )
}

pub fn list_subscriptions() -> Operation {
    Operation::new("subscriptions", "listSubscriptions", "List the subscriptions of the caller's topics")
        .query("topic", Schema::of::<String>(), "Only those of this topic.")
        .response(200, "The subscriptions.", Schema::of::<Subscriptions>())
}

pub fn add_subscription() -> Operation {
    of_subscription("addSubscription", "Deliver a topic's messages to a URL")
        .description("May be repeated. It is a `conflict` if the name exists with other settings.")
        .body(Schema::of::<Settings>())
        .response(200, "It gets the messages that commit from now on.", SUBSCRIPTION)
}

pub fn show_subscription() -> Operation {
    of_subscription("showSubscription", "Show a subscription").response(
        200,
        "The subscription.",
        SUBSCRIPTION,
    )
}

pub fn update_subscription() -> Operation {
    of_subscription("updateSubscription", "Change a subscription's URL, login or settings")
        .body(Schema::of::<Settings>())
        .response(200, "It is changed, and has kept its backlog.", SUBSCRIPTION)
}

pub fn remove_subscription() -> Operation {
    of_subscription("removeSubscription", "Remove a subscription")
        .description("It is refused with 409 and `has_backlog` while messages wait for it or are set aside.")
        .query("discard", Schema::of::<bool>(), "Delete those messages instead.")
        .response(200, "It is removed.", Schema::of::<Discarded>())
}

pub fn list_set_aside() -> Operation {
    of_subscription("listSetAsideMessages", "List the messages that a subscription has set aside").response(
        200,
        "The messages, oldest first.",
        Schema::of::<SetAsideMessages>(),
    )
}

pub fn retry_set_aside() -> Operation {
    of_subscription("retrySetAsideMessages", "Deliver messages that were set aside, oldest first")
        .description("It stops with 409 and `delivery_failed` at a message that fails again.")
        .body(Schema::of::<Selection>())
        .response(200, "No call has failed.", Schema::of::<Retried>())
}

pub fn discard_set_aside() -> Operation {
    of_subscription("discardSetAsideMessages", "Delete messages that were set aside")
        .body(Schema::of::<Selection>())
        .response(200, "They are gone.", Schema::of::<Discarded>())
}

fn of_subscription(id: &'static str, summary: &'static str) -> Operation {
    Operation::new("subscriptions", id, summary)
        .path("topic", Schema::of::<String>(), "")
        .path("name", NAME, "")
}

pub fn list_resources() -> Operation {
    Operation::new("resources", "listResources", "List the resources that the caller may use").response(
        200,
        "The resources.",
        Schema::of::<ResourceList<resources::View>>(),
    )
}

pub fn add_resource() -> Operation {
    Operation::new(
        "resources",
        "addResource",
        "Register a database or an HTTP service, after checking its settings (root)",
    )
    .body(Schema::of::<Add>())
    .response(200, "It is registered.", RESOURCE)
}

pub fn remove_resource() -> Operation {
    Operation::new("resources", "removeResource", "Remove a resource that has no unfinished branch (root)")
        .path("name", NAME, "")
        .query("force", Schema::of::<bool>(), "Even if it is unreachable or has branches.")
        .response(200, "It is removed.", Schema::of::<Removed<'_>>())
}

pub fn grant_resource() -> Operation {
    Operation::new("resources", "grantResource", "Let a role use a resource (root)")
        .path("name", NAME, "")
        .body(Schema::of::<Role>())
        .response(200, "The resource.", RESOURCE)
}

pub fn revoke_resource() -> Operation {
    Operation::new("resources", "revokeResource", "Take that right away (root)")
        .path("name", NAME, "")
        .body(Schema::of::<Role>())
        .response(200, "The resource.", RESOURCE)
}

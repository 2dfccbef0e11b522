//! The bugs that the simulator can plant in this crate.

sim_hooks::bugs! {
    /// A hung instance keeps its share of the calls to `service://`
    CallbacksPickAtRandom,
    /// A step is written although its record has changed since the plan, so a registered branch is lost
    SagaStepTrustsItsPlan,
    /// A queued call is made although its saga was stopped while it waited
    QueuedCallTrustsItsPlan,
    /// The listing of open work shows a saga in doubt as running
    HeldSagaLooksActive,
}

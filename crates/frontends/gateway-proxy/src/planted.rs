//! The bugs that a test can plant in the gateway.

sim_hooks::bugs! {
    /// Callers with different API keys get each other's idempotent responses
    CallersShareResponses,
    /// A frozen backend looks ever faster, and attracts requests
    SilenceIsSpeed,
    /// The gateway lets visitors find out whether an unreachable backend is back
    VisitorsAreProbes,
    /// Scanners that ask for unknown hosts make `doctor` fail
    ScannersAreFailures,
    /// The cache gives a page that was fetched with one cookie to a client with another
    CacheIgnoresCookies,
    /// A backend connection that one client has logged in with Negotiate or NTLM carries other clients' requests
    LoginConnectionIsPooled,
    /// A rewrite decodes a query argument or a variable twice, so an encoded path gets past a guard
    RewriteDecodesTwice,
    /// A request with an empty host, or an empty label in it, reads another site's files
    HostMayBeEmpty,
    /// A final line feed takes a path past a guard whose pattern ends in `$`
    LineFeedPassesDollar,
    /// A rule does not see a header that is spelt with underscores, although the backend gets it
    UnderscoreHeaderIsMissed,
    /// An imported site passes on header names that nginx drops, such as `X.User`
    OddHeaderNamesPass,
    /// An imported site passes on header names in lower case
    HeaderNamesLoseCase,
}

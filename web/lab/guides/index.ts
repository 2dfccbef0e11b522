// The guides, in the order in which to read them. `althing demo` prints the same files.
// The tests in tests/lab check every text against its run: change both together.

import attacks from "../../../crates/cli/lab/guides/attacks.json";
import consensus from "../../../crates/cli/lab/guides/consensus.json";
import leaderless from "../../../crates/cli/lab/guides/leaderless.json";
import services from "../../../crates/cli/lab/guides/services.json";
import transactions from "../../../crates/cli/lab/guides/transactions.json";
import type { Guide } from "./guide";

export type { Guide } from "./guide";

export const GUIDES = [consensus, leaderless, services, transactions, attacks].flat() as Guide[];

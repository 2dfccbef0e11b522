// The frame around every page: navigation, the cluster's health, the theme and the user.

import type { ComponentType } from "preact";
import { useEffect, useRef, useState } from "preact/hooks";
import { useCenteredMenu } from "../shared/menu";
import { toggleTheme, useTheme } from "../shared/theme";
import { Badge } from "./components/basics";
import { Icon, type IconName } from "./components/icons";
import { Notice } from "./components/states";
import { hasToken, logOut, type Session } from "./lib/api";
import { type Cluster, health, memberName, type Overview, useCluster } from "./lib/cluster";
import { sentence } from "./lib/format";
import { link, useLocation } from "./lib/location";
import { AnomaliesPage } from "./pages/anomalies/page";
import { ClusterPage } from "./pages/cluster/page";
import { KeysPage } from "./pages/keys/page";
import { LocksPage } from "./pages/locks";
import { OperationsPage } from "./pages/operations/page";
import type { PageProps } from "./pages/props";
import { SagasPage } from "./pages/sagas";
import { ServicesPage } from "./pages/services/page";
import { ShardsPage } from "./pages/shards";
import { SubscriptionsPage } from "./pages/subscriptions";
import { TracesPage } from "./pages/traces/page";
import { TransactionsPage } from "./pages/transactions/page";
import { WorkPage } from "./pages/work";

interface Page {
  /** Its name in the address, and its icon. */
  name: IconName;
  title: string;
  Content: ComponentType<PageProps>;
  /** Its service keeps its records in the keyspace `system`, which the first client of any such service creates. */
  needsSystem?: boolean;
}

const HOME: Page = { name: "cluster", title: "Cluster", Content: ClusterPage };
const PAGES: Page[] = [
  HOME,
  { name: "operations", title: "Operations", Content: OperationsPage },
  { name: "shards", title: "Shards", Content: ShardsPage },
  { name: "keys", title: "Keys", Content: KeysPage },
  { name: "work", title: "Open work", Content: WorkPage },
  { name: "locks", title: "Locks", Content: LocksPage },
  { name: "transactions", title: "Transactions", Content: TransactionsPage, needsSystem: true },
  { name: "sagas", title: "Sagas", Content: SagasPage, needsSystem: true },
  { name: "subscriptions", title: "Subscriptions", Content: SubscriptionsPage, needsSystem: true },
  { name: "services", title: "Services", Content: ServicesPage, needsSystem: true },
  { name: "traces", title: "Traces", Content: TracesPage },
  { name: "anomalies", title: "Anomalies", Content: AnomaliesPage },
];

export function Shell({ session }: { session: Session }) {
  const { page: name, parameters } = useLocation();
  const page = PAGES.find((known) => known.name === name) ?? HOME;
  const cluster = useCluster();
  const heading = useRef<HTMLHeadingElement>(null);
  const shown = useRef(page);

  useEffect(() => {
    document.title = `${page.title} · Althing`;
    if (shown.current !== page) {
      shown.current = page;
      heading.current?.focus({ preventScroll: true });
      scrollTo(0, 0);
    }
  }, [page]);

  return (
    <div class="shell">
      <button class="button skip" onClick={() => heading.current?.focus()}>
        Skip to content
      </button>
      <Sidebar current={page} session={session} overview={cluster.overview} />
      <main>
        <header class="page-header">
          <h1 ref={heading} tabIndex={-1}>
            {page.title}
          </h1>
          <Status cluster={cluster} />
        </header>
        {cluster.error && <LostContact cluster={cluster} />}
        <div class={cluster.error ? "page stale" : "page"}>
          {cluster.overview && (
            <page.Content parameters={parameters} overview={cluster.overview} history={cluster.history} session={session} />
          )}
        </div>
      </main>
    </div>
  );
}

function Sidebar({ current, session, overview }: { current: Page; session: Session; overview?: Overview }) {
  const other = useTheme() === "dark" ? "light" : "dark";
  const menu = useCenteredMenu(current);
  const [isExpanded, setExpanded] = useState(false);
  const hasSystem = overview?.keyspaces.some(({ name }) => name === "system");
  const shown = PAGES.filter((page) => !page.needsSystem || hasSystem || isExpanded || page === current);
  return (
    <aside class="sidebar">
      <span class="brand">
        <img src="icon.svg" alt="" width="26" height="26" />
        Althing
      </span>
      <nav ref={menu} aria-label="Pages">
        {shown.map((page) => (
          <a key={page.name} href={link(page.name)} aria-current={page === current ? "page" : undefined}>
            <Icon name={page.name} />
            {page.title}
          </a>
        ))}
        {overview && shown.length < PAGES.length && (
          <button onClick={() => setExpanded(true)}>
            <Icon name="more" />
            Not in use
          </button>
        )}
      </nav>
      <div class="account">
        {session.user !== null && (
          <span class="user clip" title={session.user}>
            {session.user}
          </span>
        )}
        {hasToken() && (
          <button class="icon-button" onClick={() => void logOut()} aria-label="Log out" title="Log out">
            <Icon name="exit" />
          </button>
        )}
        <button class="icon-button" onClick={toggleTheme} aria-label={`Use the ${other} theme`} title={`Use the ${other} theme`}>
          <Icon name={other} />
        </button>
      </div>
    </aside>
  );
}

function Status({ cluster }: { cluster: Cluster }) {
  const { overview, error } = cluster;
  if (!overview) {
    return null;
  }
  const { tone, text } = error ? ({ tone: "bad", text: "Not connected" } as const) : health(overview);
  return (
    <div class="status">
      <span class="muted" title={`Cluster ${overview.cluster_id}`}>
        Seen from {memberName(overview, overview.served_by)}
      </span>
      <span role="status">
        <Badge tone={tone} hasDot>
          {text}
        </Badge>
      </span>
    </div>
  );
}

/** The member that serves this page has gone: offers the dashboards of the others. */
function LostContact({ cluster: { overview, error } }: { cluster: Cluster }) {
  const others = (overview?.members ?? []).flatMap((member) => {
    // Members publish any text as a URL, and `javascript:` must never become a link.
    const url = member.client_urls.find((candidate) => /^https?:\/\//.test(candidate));
    return url !== undefined && member.id !== overview?.served_by ? [{ name: member.name, url }] : [];
  });
  return (
    <Notice tone="bad">
      {sentence(error?.message ?? "")} {overview && `This is the last state that ${memberName(overview, overview.served_by)} reported. `}
      {others.map(({ name, url }) => (
        <a key={name} href={`${url.replace(/\/$/, "")}/ui/${location.hash}`}>
          Open on {name}
        </a>
      ))}
    </Notice>
  );
}

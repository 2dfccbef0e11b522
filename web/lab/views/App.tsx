// Reads the address, and starts the workbench afresh whenever the browser goes to another.

import { useEffect, useState } from "preact/hooks";
import { parseAddress, type Address } from "../address";
import { fetchCatalog, type Catalog } from "../server";
import { Problem } from "./Problem";
import { Workbench } from "./Workbench";

export function App() {
  const [catalog, setCatalog] = useState<Catalog | Error | undefined>(undefined);
  const [visit, setVisit] = useState({ number: 0, fragment: location.hash });
  useEffect(() => {
    fetchCatalog().then(setCatalog, setCatalog);
    const onNavigate = () => setVisit(({ number }) => ({ number: number + 1, fragment: location.hash }));
    addEventListener("popstate", onNavigate);
    return () => removeEventListener("popstate", onNavigate);
  }, []);

  if (!catalog) {
    return null;
  }
  if (catalog instanceof Error) {
    return <DeadEnd error={catalog} />;
  }
  const address = readAddress(visit.fragment, catalog);
  return address instanceof Error ? <DeadEnd error={address} /> : <Workbench key={visit.number} initial={address} catalog={catalog} />;
}

function DeadEnd({ error }: { error: Error }) {
  return (
    <main class="dead-end">
      <Problem message={error.message} />
      <a href="./">Go to the start of the lab</a>
    </main>
  );
}

function readAddress(fragment: string, { file }: Catalog): Address | Error {
  try {
    return parseAddress(fragment, file !== null);
  } catch (error) {
    return error instanceof Error ? error : new Error(String(error));
  }
}

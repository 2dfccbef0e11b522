// The fields that choose what to simulate.

import { useState } from "preact/hooks";
import type { Simulation } from "../address";
import { flagsFor, scripted, withFlag } from "../flags";
import type { Protocol } from "../server";
import { IconButton } from "./icons";

interface Props {
  simulation: Simulation;
  protocols: Protocol[];
  onChange: (simulation: Simulation) => void;
}

const RANDOM_SEED_MAX = 100_000;

export function Settings({ simulation: { flags, versus }, protocols, onChange }: Props) {
  const protocol = protocols.find(({ name }) => name === flags.protocol);
  const names = protocols.map(({ name }) => name);
  const takes = (flag: string) => protocol?.flags.includes(flag);
  const set = (flag: string) => (value: string | undefined) => onChange({ flags: withFlag(flags, flag, value), versus });
  const setProtocol = (name: string | undefined) => {
    const chosen = protocols.find((protocol) => protocol.name === name);
    if (chosen) {
      onChange({ flags: flagsFor(chosen, flags, protocols), versus });
    }
  };
  return (
    <section class="settings" aria-label="Settings">
      <Choice label="Protocol" value={flags.protocol} choices={names} onChange={setProtocol} />
      <Choice label="Compare with" value={versus} choices={names} none="nothing" onChange={(versus) => onChange({ flags, versus })} />
      <Entry label="Nodes" value={flags.nodes} onChange={set("nodes")} />
      {takes("clients") && !("scripted" in flags) && <Entry label="Clients" value={flags.clients} onChange={set("clients")} />}
      {takes("attack") && <Choice label="Attack" value={flags.attack} choices={["double-spend", "selfish"]} none="none" onChange={(attack) => onChange({ flags: withAttack(flags, attack), versus })} />}
      {flags.attack && <Entry label="Attacker's share" value={flags["attacker-share"]} onChange={set("attacker-share")} />}
      {flags.attack === "selfish" && <Entry label="Gamma" value={flags.gamma} onChange={set("gamma")} />}
      {takes("confirmations") && <Entry label="Confirmations" value={flags.confirmations} onChange={set("confirmations")} />}
      <div class="seed">
        <Entry label="Seed" value={flags.seed} onChange={(seed) => set("seed")(seed ?? "1")} />
        <IconButton icon="shuffle" label="Random seed" onClick={() => set("seed")(String(Math.floor(Math.random() * RANDOM_SEED_MAX)))} />
      </div>
      {takes("baseline") && (
        <label title="Use the server's default timeouts and healthy machines, instead of those that the seed chooses">
          <input type="checkbox" checked={"baseline" in flags} onChange={(event) => set("baseline")(event.currentTarget.checked ? "" : undefined)} />
          Default tuning
        </label>
      )}
      {takes("scripted") && (
        <label title="Without them, the only requests are those that you or the guide send">
          <input
            type="checkbox"
            checked={!("scripted" in flags)}
            onChange={(event) => onChange({ flags: event.currentTarget.checked ? withFlag(flags, "scripted", undefined) : scripted(flags), versus })}
          />
          Random requests
        </label>
      )}
      {protocol?.knownFlaw && <span>Known flaw: {protocol.knownFlaw}.</span>}
    </section>
  );
}

/** The parameters of one attack do not carry over to another. */
function withAttack(flags: Simulation["flags"], attack: string | undefined): Simulation["flags"] {
  const cleared = ["attacker-share", "confirmations", "gamma"].reduce((flags, name) => withFlag(flags, name, undefined), flags);
  return withFlag(cleared, "attack", attack);
}

interface FieldProps {
  label: string;
  value: string | undefined;
  onChange: (value: string | undefined) => void;
}

function Choice({ label, value, choices, none, onChange }: FieldProps & { choices: string[]; none?: string }) {
  return (
    <label>
      {label}
      <select aria-label={label} value={value ?? ""} onChange={(event) => onChange(event.currentTarget.value || undefined)}>
        {none && <option value="">{none}</option>}
        {choices.map((choice) => (
          <option key={choice}>{choice}</option>
        ))}
      </select>
    </label>
  );
}

/** Takes effect on Enter or on leaving the field. Empty leaves the choice to the simulator. */
function Entry({ label, value, onChange }: FieldProps) {
  const [draft, setDraft] = useState<string | undefined>(undefined);
  return (
    <label>
      {label}
      <input
        inputmode="decimal"
        placeholder="auto"
        value={draft ?? value ?? ""}
        onInput={(event) => setDraft(event.currentTarget.value)}
        onChange={(event) => {
          setDraft(undefined);
          onChange(event.currentTarget.value.trim() || undefined);
        }}
      />
    </label>
  );
}

// What `althing doctor` says, worked out by the member.

import { Card } from "../../components/basics";
import { Icon } from "../../components/icons";
import { Loaded } from "../../components/states";
import { type Polled, usePoll } from "../../lib/poll";

const INTERVAL_MS = 3000;

export interface Finding {
  about: string;
  verdict: "ok" | "wrong" | "unknown";
  finding: string;
  remedy: string | null;
  severity: Severity | null;
}

type Severity = "warning" | "critical";

/** The findings that have one cause. */
export interface Diagnosis {
  about: string;
  severity: Severity;
  cause: string;
  effects: string[];
  /** The routes of the gateway that fail because of it. */
  routes: string[];
  remedy: string | null;
  subject: { kind: string; id: string } | null;
}

export interface Examination {
  findings: Finding[];
  /** The worst first. */
  problems: Diagnosis[];
}

const LOOKS = {
  critical: { order: 0, icon: "warning", tone: "bad" },
  warning: { order: 1, icon: "warning", tone: "warning" },
  wrong: { order: 1, icon: "warning", tone: "warning" },
  ok: { order: 2, icon: "good", tone: "good" },
  unknown: { order: 3, icon: "unknown", tone: "neutral" },
} as const;

export function useFindings(): Polled<Examination> {
  return usePoll("doctor", INTERVAL_MS);
}

export function showFindings(): void {
  document.querySelector(".findings")?.closest(".card")?.scrollIntoView();
}

export function Findings({ polled }: { polled: Polled<Examination> }) {
  return (
    <Card title="Findings" aside={<code>althing doctor</code>}>
      <Loaded polled={polled}>
        {({ findings }) => (
          <ul class="findings" aria-label="Findings">
            {findings
              .map((finding) => ({ ...finding, look: LOOKS[finding.severity ?? finding.verdict] }))
              .toSorted((a, b) => a.look.order - b.look.order)
              .map(({ about, verdict, finding, remedy, look }, index) => (
                <li key={index} class={look.tone}>
                  <span role="img" aria-label={verdict}>
                    <Icon name={look.icon} />
                  </span>
                  <b>{about}</b>
                  <div>
                    {finding}
                    {remedy && <p class="muted">What to do: {remedy}</p>}
                  </div>
                </li>
              ))}
          </ul>
        )}
      </Loaded>
    </Card>
  );
}

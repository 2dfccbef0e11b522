// The cluster's role towards another cluster, a mirror's lag, and the last comparison of digests.

import { Badge, Card, Facts, type Tone } from "../../components/basics";
import { bytes, duration, plural, time, words } from "../../lib/format";
import { usePoll } from "../../lib/poll";

const INTERVAL_MS = 3000;
const TONES: Record<string, Tone> = { primary: "good", mirror: "accent", superseded: "bad" };

interface MirrorStatus {
  role: string;
  generation: number;
  peer: string[];
  delay_ms: number;
  complete_ms: number | null;
  lag_ms: number | null;
  lag_bytes: number;
  received_bytes: number;
  is_predecessor_unfenced: boolean;
  error: string | null;
  digests: { time_ms: number; equal: number; differing: string[] } | null;
  mirrors: { id: string; lag_ms: number | null; lag_bytes: number }[];
}

function lag(ms: number | null, size: number): string {
  return ms === null ? "copying" : `${duration(ms / 1000)}, ${bytes(size)}`;
}

export function Mirror() {
  const { data } = usePoll<MirrorStatus>("mirror", INTERVAL_MS);
  if (!data || data.generation === 0) {
    return null;
  }
  const { role, digests, complete_ms: complete } = data;
  return (
    <Card title="Mirror" aside={role === "primary" ? undefined : data.peer.join(", ")}>
      <Facts
        facts={[
          ["Role", <Badge key="role" tone={TONES[role] ?? "warning"}>{words(role)}</Badge>],
          [role === "superseded" ? "Only here after" : "Complete up to", complete !== null && time(complete)],
          ["Lag", role === "mirror" && lag(data.lag_ms, data.lag_bytes)],
          ["Received", role === "mirror" && bytes(data.received_bytes)],
          ["Delay", data.delay_ms > 0 && duration(data.delay_ms / 1000)],
          ["Digests", digests && `${digests.differing.length > 0 ? `${digests.differing.join(", ")} differed` : `${plural(digests.equal, "shard")} equal`} at ${time(digests.time_ms)}`],
          ["Old source", data.is_predecessor_unfenced && "may still take writes"],
          ...data.mirrors.map((mirror): [string, string] => [`Lag of ${mirror.id}`, lag(mirror.lag_ms, mirror.lag_bytes)]),
          ["Error", data.error],
        ]}
      />
    </Card>
  );
}

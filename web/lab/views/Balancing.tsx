// The last finished round of a balancer: its hash ring, and where each policy sent the same users.

import { useFocus } from "../focus";
import type { Moment } from "../model/interventions";
import type { PolicyResult, Round } from "../model/rounds";
import { countWhile } from "../model/search";

const SIZE = 250;
const RING_RADIUS = 100;
const CHANGE_RADIUS = 117;
const USER_RADIUS = 80;
/** Backends take these colours of tokens.css in turn. */
const SERIES = 5;

export function Balancing({ moment: { run, time, cursor } }: { moment: Moment }) {
  const count = countWhile(run.rounds, ({ event }) => event.index <= cursor && event.time <= time);
  const round = run.rounds[count - 1];
  if (!round) {
    return <p class="balancing placeholder muted">The hash ring and the policies appear when the first round of requests has ended.</p>;
  }
  const backends = [...new Set(round.ring)].filter(Boolean).sort((one, other) => one - other);
  return (
    <div class="balancing">
      <HashRing round={round} before={run.rounds[count - 2]} />
      <div class="policies">
        <table aria-label="Policies">
          <thead>
            <tr class="muted">
              <th>Policy</th>
              <th>{`Each user's backend in round ${round.number}. A tall bar has moved since the round before.`}</th>
              <th>Moved</th>
              {backends.map((backend) => (
                <th key={backend} style={{ color: colourOf(backend) }}>{`n${backend}`}</th>
              ))}
              <th>Mean time</th>
              <th>Failed</th>
            </tr>
          </thead>
          <tbody>
            {round.policies.map((policy) => (
              <PolicyRow key={policy.name} policy={policy} backends={backends} />
            ))}
          </tbody>
        </table>
      </div>
    </div>
  );
}

function PolicyRow({ policy, backends }: { policy: PolicyResult; backends: number[] }) {
  const { item } = useFocus();
  return (
    <tr class={policy.name === "ring" ? "is-drawn" : undefined} data-focus={item(`policy ${policy.name}`)}>
      <th scope="row">{policy.name}</th>
      <td>
        <div class="users">
          {policy.backends.map((backend, user) => (
            <i key={user} class={policy.moved[user] ? "has-moved" : undefined} style={{ background: colourOf(backend) }} title={`user ${user}: n${backend}`} />
          ))}
        </div>
      </td>
      <td>{policy.moved.filter(Boolean).length}</td>
      {backends.map((backend) => (
        <td key={backend}>{policy.backends.filter((chosen) => chosen === backend).length}</td>
      ))}
      <td>{`${policy.meanMilliseconds} ms`}</td>
      <td>{policy.failures}</td>
    </tr>
  );
}

/** The outer marks are the positions that have changed hands since the round before. */
function HashRing({ round: { ring, positions, policies }, before }: { round: Round; before: Round | undefined }) {
  const changed = ring.map((owner, position) => (before && before.ring[position] !== owner ? owner : 0));
  const changedCount = changed.filter(Boolean).length;
  const users = policies.find(({ name }) => name === "ring");
  return (
    <svg class="hash-ring" viewBox={`${-SIZE / 2} ${-SIZE / 2} ${SIZE} ${SIZE}`} role="img" aria-label="Hash ring">
      <Arcs owners={ring} radius={RING_RADIUS} width={18} />
      <Arcs owners={changed} radius={CHANGE_RADIUS} width={9} />
      {positions.map((position, user) => {
        const [x, y] = pointAt((position + 0.5) / (ring.length || 1), USER_RADIUS);
        return <circle key={user} cx={x} cy={y} r={users?.moved[user] ? 5.5 : 2.8} fill={colourOf(users?.backends[user] ?? 0)} />;
      })}
      <text y={-14} class="title">Hash ring</text>
      <text y={4}>each dot is a user</text>
      {changedCount > 0 && <text y={20} class="change">{`${Math.round((100 * changedCount) / ring.length)} % changed hands`}</text>}
    </svg>
  );
}

function Arcs({ owners, radius, width }: { owners: number[]; radius: number; width: number }) {
  const paths = new Map<number, string>();
  owners.forEach((owner, position) => {
    const end = pointAt((position + 1) / owners.length, radius).join(" ");
    const start = owners[position - 1] === owner ? "" : `M${pointAt(position / owners.length, radius).join(" ")}`;
    paths.set(owner, `${paths.get(owner) ?? ""}${start}L${end}`);
  });
  paths.delete(0);
  return <>{[...paths].map(([owner, path]) => <path key={owner} d={path} stroke={colourOf(owner)} stroke-width={width} />)}</>;
}

/** Clockwise from the top. */
function pointAt(turn: number, radius: number): [number, number] {
  const rounded = (value: number) => Math.round(value * radius * 100) / 100;
  return [rounded(Math.sin(2 * Math.PI * turn)), rounded(-Math.cos(2 * Math.PI * turn))];
}

/** The first backend is n2. */
function colourOf(backend: number): string {
  return backend < 2 ? "var(--border)" : `var(--series-${((backend - 2) % SERIES) + 1})`;
}

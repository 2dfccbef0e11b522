import { Tile } from "../../components/basics";
import { leadersOf, type Overview, recent, replicasOf, type Step } from "../../lib/cluster";
import { duration, NONE, plural, rate, sum } from "../../lib/format";
import { quantile } from "../../lib/histogram";
import { link } from "../../lib/location";
import type { PageProps } from "../props";
import { Archive } from "./archive";
import { type Finding, Findings, showFindings, useFindings } from "./findings";
import { HistoryCharts } from "./history";
import { Keyspaces } from "./keyspaces";
import { Histograms, latencyOver } from "./load";
import { MemberPage } from "./member";
import { Members } from "./members";
import { Mirror } from "./mirror";
import { type Problem, Problems, useProblems } from "./problems";
import { RedisKeyspaces } from "./redis";
import { Traffic } from "./traffic";

export function ClusterPage(props: PageProps) {
  const member = props.parameters.get("member");
  return member === null ? <WholeCluster {...props} /> : <MemberPage id={member} range={props.parameters.get("range")} overview={props.overview} />;
}

function WholeCluster({ overview, history, session, parameters }: PageProps) {
  const findings = useFindings();
  const problems = useProblems(session, findings);
  return (
    <>
      <Summary overview={overview} history={history} findings={findings.data?.findings} problems={problems} />
      <Problems problems={problems} />
      {session.is_root && <Mirror />}
      <RedisKeyspaces overview={overview} history={history} />
      <Traffic overview={overview} history={history} />
      <Members overview={overview} history={history} />
      <HistoryCharts range={parameters.get("range")} />
      <Histograms overview={overview} history={history} />
      <Keyspaces overview={overview} history={history} />
      {session.is_root && <Archive />}
      <Findings polled={findings} />
    </>
  );
}

function Summary({ overview, history, findings, problems }: { overview: Overview; history: Step[]; findings?: Finding[]; problems: Problem[] }) {
  const { members, keyspaces } = overview;
  const up = members.filter((member) => member.state === "up").length;
  const main = keyspaces.find((keyspace) => keyspace.name === "default");
  const leader = main && leadersOf(overview, main)[0];
  const term = Math.max(0, ...members.flatMap((member) => replicasOf(member.figures, "default").map((replica) => replica.term)));
  const latency = latencyOver(history, "request");
  const median = quantile(latency, 0.5);
  const errors = recent(history, (step) => step.errors);
  return (
    <dl class="tiles">
      <Tile name="Health" tone={problems[0]?.tone} note={problemTopics(problems, findings)}>
        <button class="text-button" onClick={showFindings} title="Show the findings">
          {problems.length > 0 ? plural(problems.length, "problem") : findings ? "All clear" : NONE}
        </button>
      </Tile>
      <Tile name="Errors" tone={errors ? "bad" : undefined} note="per second, all services">
        <a href={link("operations", { sort: "errors" })}>{rate(errors)}</a>
      </Tile>
      <Tile name="Members up" tone={up === members.length ? undefined : leader ? "warning" : "bad"} note={plural(keyspaces.length, "keyspace")}>
        {up} of {members.length}
      </Tile>
      <Tile name="Leader" tone={leader ? undefined : "bad"} note={`${main?.consensus ?? ""}, term ${term}`}>
        {leader?.name ?? "None"}
      </Tile>
      <Tile name="Requests" note="per second, all protocols">
        {rate(recent(history, (step) => sum([...step.requests.values()])))}
      </Tile>
      <Tile name="Latency, p99" note={median === undefined ? "no recent requests" : `median ${duration(median)}`}>
        <a href={link("operations")}>{duration(quantile(latency, 0.99))}</a>
      </Tile>
    </dl>
  );
}

function problemTopics(problems: Problem[], all: Finding[] = []): string {
  const topics = new Set(problems.map((problem) => problem.about));
  const made = all.filter(({ about, verdict }) => about !== "summary" && verdict !== "unknown");
  return topics.size > 0 ? [...topics].join(", ") : plural(made.length, "check");
}

// Real clusters on loopback: `althing serve` members that a test can kill, and `althing dev --demo`.

import { execFile, spawn } from "node:child_process";
import { once } from "node:events";
import { mkdtemp, open, readFile, rm } from "node:fs/promises";
import http from "node:http";
import net from "node:net";
import { tmpdir } from "node:os";
import path from "node:path";
import { setTimeout as sleep } from "node:timers/promises";
import { promisify } from "node:util";
import { ALTHING, DEADLINE_MS } from "../support/browser.js";

/** Below the ephemeral ports, so that no outgoing connection takes one between the check and the start. */
const FIRST_PORT = 22_000;
const FIRST_DEV_PORT = 2379;
/** `althing dev` puts its nodes this far above its base port. */
const DEV_OFFSETS = [0, 1, 20_000, 20_001, 30_000, 30_001];
const REQUEST_INTERVAL_MS = 250;

export const run = promisify(execFile);

/** Retries until `attempt` returns something truthy without throwing. */
export async function eventually(attempt) {
  const deadline = Date.now() + DEADLINE_MS;
  for (;;) {
    let failure = new Error(`never true: ${attempt}`);
    try {
      const result = await attempt();
      if (result) {
        return result;
      }
    } catch (error) {
      failure = error;
    }
    if (Date.now() > deadline) {
      throw failure;
    }
    await sleep(250);
  }
}

function isFree(port) {
  return new Promise((resolve) => {
    const server = net.createServer().on("error", () => resolve(false));
    server.listen(port, "127.0.0.1", () => server.close(() => resolve(true)));
  });
}

/** The first port from `first` on that is free at each of `offsets`. */
export async function freePort(first, offsets = [0]) {
  for (let port = first; ; port += 1) {
    if ((await Promise.all(offsets.map((offset) => isFree(port + offset)))).every(Boolean)) {
      return port;
    }
  }
}

/** An HTTP service that answers with the status which `statusOf` gives for the path, until the test `t` ends. Returns its URL. */
export async function serviceFor(t, statusOf) {
  const server = http.createServer(async (request, response) => response.writeHead(await statusOf(request.url)).end());
  await once(server.listen(0, "127.0.0.1"), "listening");
  t.after(() => server.close().closeAllConnections());
  return `http://127.0.0.1:${server.address().port}`;
}

/** Repeats a request, whatever its outcome, until the test `t` ends. */
export function keepRequesting(t, request) {
  const timer = setInterval(() => request().catch(() => {}), REQUEST_INTERVAL_MS);
  t.after(() => clearInterval(timer));
}

async function start(args, log) {
  const file = await open(log, "a");
  const child = spawn(ALTHING, args, { stdio: ["pipe", file.fd, file.fd] });
  const exited = once(child, "exit");
  await file.close();
  return { child, exited };
}

class Cluster {
  /** Each has `name`, `url`, `ports` by the name of the listener, and its process. */
  members = [];

  constructor(directory) {
    this.directory = directory;
  }

  /** The first member's. */
  get url() {
    return this.members[0].url;
  }

  /** Runs a client command, and returns what it printed. */
  async althing(...args) {
    return (await run(ALTHING, ["--endpoints", this.url, ...args], { cwd: this.directory })).stdout;
  }

  /** Sends inline commands to the Redis port. */
  async redis(...commands) {
    const socket = net.connect(this.members[0].ports.redis, "127.0.0.1");
    socket.write([...commands, "QUIT", ""].join("\r\n"));
    const replies = Buffer.concat(await socket.toArray()).toString();
    if (/^-/m.test(replies)) {
      throw new Error(replies);
    }
    return replies;
  }

  /** Sends commands to the memcached port. */
  async memcached(...lines) {
    const socket = net.connect(this.members[0].ports.memcached, "127.0.0.1");
    socket.write([...lines, "quit", ""].join("\r\n"));
    return Buffer.concat(await socket.toArray()).toString();
  }

  /** Sends requests to the ZooKeeper port in one session, each as an opcode and its fields. Returns their error codes. */
  async zookeeper(...requests) {
    const encode = (field) => (typeof field === "number" ? Buffer.from(Int32Array.of(field).buffer).swap32() : field instanceof Buffer ? field : sized(Buffer.from(field)));
    const sized = (bytes) => Buffer.concat([encode(bytes.length), bytes]);
    const socket = net.connect(this.members[0].ports.zookeeper, "127.0.0.1");
    const codes = [];
    for (const fields of [[0, 0, 0, 40_000, 0, 0, 16, 0, 0, 0, 0], ...requests.map((request, index) => [index + 1, ...request])]) {
      socket.write(sized(Buffer.concat(fields.map(encode))));
      const [reply] = await once(socket, "data", { signal: AbortSignal.timeout(DEADLINE_MS) });
      codes.push(reply.readInt32BE(16));
    }
    socket.destroy();
    return codes.slice(1);
  }

  /** What the members have logged. */
  async logs() {
    return (await Promise.all(this.members.map(({ name }) => readFile(path.join(this.directory, `${name}.log`), "utf8")))).join("\n");
  }

  async stop(signal = "SIGKILL") {
    for (const { child, exited } of this.members) {
      child.kill(signal);
      await exited;
    }
    await rm(this.directory, { recursive: true, force: true });
  }
}

/**
 * Starts `size` members with the given built-in listeners, and waits until they serve. `flags` may depend on the member.
 * With `hasTls`, each has a second client port, at `tlsUrl`.
 */
export async function startCluster({ size = 1, listen = [], flags = [], hasTls = false } = {}) {
  const cluster = new Cluster(await mkdtemp(path.join(tmpdir(), "althing-dashboard-")));
  const planned = [];
  let port = FIRST_PORT;
  for (let number = 1; number <= size; number += 1) {
    const ports = {};
    for (const name of ["client", "peer", ...listen, ...(hasTls ? ["tls"] : [])]) {
      port = ports[name] = await freePort(port + 1);
    }
    const tlsUrl = hasTls ? `https://127.0.0.1:${ports.tls}` : undefined;
    planned.push({ name: `n${number}`, ports, tlsUrl, url: `http://127.0.0.1:${ports.client}`, peerUrl: `http://127.0.0.1:${ports.peer}` });
  }
  for (const member of planned) {
    const args = [
      ["serve", "--stop-with-stdin", "--name", member.name, "--data-dir", path.join(cluster.directory, member.name)],
      ["--listen-client-urls", [member.url, member.tlsUrl ?? []].flat().join(), "--advertise-client-urls", member.url],
      ["--listen-peer-urls", member.peerUrl, "--initial-advertise-peer-urls", member.peerUrl],
      ["--initial-cluster", planned.map(({ name, peerUrl }) => `${name}=${peerUrl}`).join(), "--bcrypt-cost", "4"],
      listen.flatMap((name) => ["--listen", `${name}=127.0.0.1:${member.ports[name]}`]),
      typeof flags === "function" ? flags(member) : flags,
    ];
    cluster.members.push({ ...member, ...(await start(args.flat(), path.join(cluster.directory, `${member.name}.log`))) });
  }
  try {
    for (const { url } of planned) {
      await eventually(async () => (await fetch(`${url}/readyz`)).ok);
    }
  } catch (error) {
    await cluster.stop();
    throw error;
  }
  return cluster;
}

/** Starts `althing dev --demo`. Its `members` hold only the supervisor, with the first node's address. */
export async function startDemo() {
  const cluster = new Cluster(await mkdtemp(path.join(tmpdir(), "althing-demo-")));
  const port = await freePort(FIRST_DEV_PORT, DEV_OFFSETS);
  const log = path.join(cluster.directory, "dev.log");
  const args = ["dev", "--demo", "--data-dir", path.join(cluster.directory, "data"), "--base-port", String(port)];
  cluster.members.push({ name: "n1", url: `http://127.0.0.1:${port}`, ...(await start(args, log)) });
  cluster.output = () => readFile(log, "utf8");
  try {
    await eventually(async () => (await cluster.output()).includes(`Dashboard: ${cluster.url}/ui/`));
  } catch (error) {
    await cluster.stop();
    throw error;
  }
  return cluster;
}

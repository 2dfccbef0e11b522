// Keys of every model are edited and deleted: after a confirmation, without losing another write, with rights, and with a line in the audit log.

import assert from "node:assert/strict";
import { after, before, test } from "node:test";
import { launchBrowser, NARROW, screenshot, WIDE } from "../support/browser.js";
import { eventually, startCluster } from "./cluster.js";
import { checkLooks, keyList, logIn, openDashboard, search, see } from "./page.js";

const [CREATE, DELETE, SET_DATA] = [1, 2, 5];
const OPEN_ACL = [1, 31, "world", "anyone"];

let browser, cluster, page, problems;

before(async () => {
  browser = await launchBrowser();
  cluster = await startCluster({ size: 3, listen: ["redis", "memcached", "zookeeper"] });
  await eventually(() => cluster.redis("SET ready 1"));
  await cluster.althing("keyspace", "create", "carts", "--model", "eventual");
  await cluster.althing("keyspace", "create", "placed", "--replicas", "1");
  await eventually(async () => (await api("PUT", "/v1/kv/ready")).ok);
  await eventually(async () => (await api("PUT", "/althing/v1/eventual/carts/keys/ready")).ok);
  await eventually(async () => (await cluster.memcached("set ready 0 0 1", "1")).startsWith("STORED"));
  await eventually(() => cluster.zookeeper([CREATE, "/ready", "", ...OPEN_ACL, 0]));
  ({ page, problems } = await openDashboard(browser, cluster.url));
});

after(() => Promise.all([browser?.close(), cluster?.stop()]));

function api(method, route, body, user) {
  return fetch(cluster.url + route, { method, body, headers: user && { authorization: `Basic ${btoa(`${user}:${user}pw`)}` } });
}

const json = async (route) => (await api("GET", route)).json();
const dialog = () => page.getByRole("dialog");
const button = (name) => page.locator("main").getByRole("button", { name, exact: true });
const editor = () => page.getByLabel("Edited text");
const shownValue = () => page.getByLabel("Value", { exact: true });

function open(keyspace, key, url = cluster.url) {
  return page.goto(`${url}/ui/#/keys?${new URLSearchParams({ keyspace, key })}`);
}

async function confirm(name, report) {
  await dialog().getByRole("button", { name, exact: true }).click();
  await dialog().getByText(report).waitFor();
}

const close = () => dialog().getByRole("button", { name: "Close" }).click();

async function save(report = "The value is saved") {
  await button("Save").click();
  await confirm("Save", report);
  await close();
}

async function edit(text) {
  await button("Edit").click();
  await editor().fill(text);
  await save();
}

async function remove() {
  await button("Delete").click();
  await confirm("Delete", "The key is deleted");
  await close();
  await see(page, "There is no such key");
}

/** For each model: how another client writes and deletes the key, and what an edit must keep. */
const MODELS = {
  default: {
    async write(value) {
      await api("POST", "/v3/lease/grant", JSON.stringify({ ID: 77, TTL: 900 }));
      await api("POST", "/v3/kv/put", JSON.stringify({ key: btoa("/note"), value: btoa(value), lease: 77 }));
    },
    erase: () => api("POST", "/v3/kv/deleterange", JSON.stringify({ key: btoa("/note") })),
    checkKept: async () => assert.equal((await json("/althing/v1/dashboard/value?key=/note")).lease, "4d"),
  },
  redis: {
    write: (value) => cluster.redis(`SET /note ${value} EX 900`),
    erase: () => cluster.redis("DEL /note"),
    checkKept: async () => assert.match(await cluster.redis("TTL /note"), /^:[89]\d\d/),
  },
  memcached: {
    write: (value) => cluster.memcached(`set /note 42 900 ${value.length}`, value),
    erase: () => cluster.memcached("delete /note"),
    canCreate: false,
    checkKept: async () => assert.match(await cluster.memcached("mg /note f t v"), /^VA 4 f42 t[89]\d\d\r\nmine/),
  },
  zookeeper: {
    write: (value) => cluster.zookeeper([CREATE, "/note", value, ...OPEN_ACL, 0], [SET_DATA, "/note", value, -1]),
    erase: () => cluster.zookeeper([DELETE, "/note", -1]),
    canCreate: false,
    checkKept: async () => assert.equal((await json("/althing/v1/zookeeper/zookeeper/node?path=/note")).lifetime, "persistent"),
  },
  "Consul KV": {
    key: "note",
    write: (value) => api("PUT", "/v1/kv/note?flags=42", value),
    erase: () => api("DELETE", "/v1/kv/note"),
    checkKept: async () => assert.equal((await json("/v1/kv/note"))[0].Flags, 42),
  },
};

for (const [keyspace, { key = "/note", write, erase, checkKept, canCreate = true }] of Object.entries(MODELS)) {
  test(`in ${keyspace}, an edit or a deletion does not overwrite a write that came in between`, async () => {
    await write("first");
    await open(keyspace, key);
    await see(shownValue(), "first");
    await button("Edit").click();
    await editor().fill("mine");
    await write("other");
    await save("has changed since it was read");
    await see(shownValue(), "other");
    assert.equal(await editor().inputValue(), "mine");
    await screenshot(page, "edit-conflict");
    await button("Let my text replace it").click();
    await save();
    await see(shownValue(), "mine");
    await checkKept();

    await button("Delete").click();
    await write("again");
    await confirm("Delete", "has changed since it was read");
    await see(shownValue(), "again");
    await confirm("Delete anyway", "The key is deleted");
    await close();
    await see(page, "There is no such key");
  });

  test(`in ${keyspace}, a key that somebody has just deleted is said to be gone, and the text is kept`, async () => {
    await write("first");
    await open(keyspace, key);
    await button("Delete").click();
    await erase();
    await confirm("Delete", "The key is gone");
    assert.equal(await dialog().getByRole("button", { name: "Delete anyway" }).count(), 0);
    await close();
    await see(page, "There is no such key");

    await write("second");
    await see(shownValue(), "second");
    await button("Edit").click();
    await editor().fill("mine");
    await button("Save").click();
    await erase();
    await confirm("Save", "The key is gone");
    await close();
    await page.getByText("The key is gone since you began").waitFor();
    assert.equal(await editor().inputValue(), "mine");
    if (!canCreate) {
      assert.ok(await button("Save").isDisabled());
      return button("Discard changes").click();
    }
    await button("Create it again").click();
    await write("third");
    await confirm("Create it again", "has changed since it was read");
    await close();
    await see(shownValue(), "third");
    await erase();
    await button("Create it again").click();
    await confirm("Create it again", "The value is saved");
    await close();
    await see(shownValue(), "mine");
    return erase();
  });
}

test("a draft stays with its key, and one that is too large cannot be saved", async () => {
  await cluster.redis("MSET draft:a 1 draft:b 2");
  await open("redis", "draft:a");
  await button("Edit").click();
  await editor().fill("typed");
  await keyList(page).getByText("draft:b").click();
  await see(shownValue(), "2");
  await page.goBack();
  assert.equal(await editor().inputValue(), "typed");

  await editor().fill("é".repeat(33_000));
  await page.getByText("The text is larger than 64").waitFor();
  assert.ok(await button("Save").isDisabled());
  await cluster.redis("DEL draft:a");
  await button("Create it again").waitFor();
  await checkLooks(page, "draft");
  await button("Discard changes").click();
});

test("in an eventual keyspace, a deletion says that a newer value stays, and keys are found by pattern", async () => {
  const route = "/althing/v1/eventual/carts/keys/user:43";
  await api("PUT", route, "first");
  await api("PUT", "/althing/v1/eventual/carts/keys/user:44", "first");
  await open("carts", "user:43");
  await button("Delete").click();
  await api("PUT", route, "newer");
  await confirm("Delete", "A newer value stays");
  await screenshot(page, "delete-newer");
  await close();
  await see(shownValue(), "newer");
  await search(page, "pattern", "*r:?3");
  await eventually(async () => String(await keyList(page).locator(".mono").allTextContents()) === "user:43");
});

test("in an eventual keyspace, a write that came in between becomes a sibling, and the expiry stays", async () => {
  const route = "/althing/v1/eventual/carts/keys/note";
  await api("PUT", `${route}?ttl_ms=900000`, "first");
  await open("carts", "note");
  await see(shownValue(), "first");
  await button("Edit").click();
  await editor().fill("mine");
  await api("PUT", `${route}?ttl_ms=900000`, "other");
  await save("beside a sibling");
  assert.deepEqual((await json(route)).values.toSorted(), ["mine", "other"]);
  await page.getByText("2 siblings").waitFor();
  await edit("merged");
  const { values, ttl_ms } = await json(route);
  assert.deepEqual(values, ["merged"]);
  assert.ok(ttl_ms > 600_000 && ttl_ms < 910_000, `${ttl_ms} ms are left`);
  await see(shownValue(), "merged");
  await remove();
});

test("an eventual keyspace shows its lag of repair, and leads to a key with many siblings", async () => {
  const route = "/althing/v1/eventual/carts/keys/crowded";
  const { entry } = await (await api("PUT", route, "first")).json();
  for (let number = 0; number < 30; number += 1) {
    await api("PUT", `${route}?context=${entry.context}`, `cart ${number}`);
  }
  await open("carts", "");
  await page.getByRole("table", { name: "Replicas" }).getByRole("row", { name: /^n1 \d+\ss 1 0/ }).waitFor();
  await page.getByRole("table", { name: "Heavy keys" }).getByRole("row", { name: /^crowded 30/ }).waitFor();
  await screenshot(page, "eventual-replicas", { fullPage: true });
  await page.getByRole("table", { name: "Heavy keys" }).getByRole("link").click();
  await page.getByText("30 siblings from").waitFor();
});

test("an edit keeps the bytes that a text field cannot hold, and a large value is not edited", async () => {
  for (const [index, bytes] of [Buffer.from("\ufeffa\r\nb\\x41 é"), Buffer.from([0, 255, 92, 10, 0xc3])].entries()) {
    await api("POST", "/v3/kv/put", JSON.stringify({ key: btoa(`raw${index}`), value: bytes.toString("base64") }));
    await api("PUT", `/v1/kv/raw${index}`, bytes);
    for (const keyspace of ["default", "Consul KV"]) {
      await open(keyspace, `raw${index}`);
      await page.getByText(keyspace === "default" ? "Created at revision" : "Created at index").waitFor();
      await button("Edit").click();
      await editor().fill(`${await editor().inputValue()}!`);
      await save();
    }
    const expected = Buffer.concat([bytes, Buffer.from("!")]).toString("base64");
    assert.equal((await (await api("POST", "/v3/kv/range", JSON.stringify({ key: btoa(`raw${index}`) }))).json()).kvs[0].value, expected);
    assert.equal((await json(`/v1/kv/raw${index}`))[0].Value, expected);
  }
  await cluster.redis("SETRANGE large 500000 x");
  await open("redis", "large");
  await see(page, "The value is too large to edit here.");
  assert.ok(await button("Edit").isDisabled());
  const { tag } = await json("/althing/v1/dashboard/value?keyspace=redis&key=large");
  assert.equal((await api("PUT", `/althing/v1/dashboard/value?keyspace=redis&key=large&if_tag=${encodeURIComponent(tag)}`, "x")).status, 400);
  await remove();
});

test("keys have sizes, a stream shows its groups, and a page of a scan says what it is", async () => {
  await cluster.redis("XADD jobs 1-1 n 1", "XADD jobs 1-2 n 2", "XADD jobs 1-3 n 3", "XGROUP CREATE jobs mailers 0", "XREADGROUP GROUP mailers ann COUNT 1 STREAMS jobs >");
  await open("redis", "jobs");
  await keyList(page).getByRole("link", { name: /^jobs [\d.]+\s(B|KiB) stream$/ }).waitFor();
  await page.getByRole("table", { name: "Consumer groups" }).getByRole("row", { name: "mailers 1 1 2 1-1" }).waitFor();
  assert.equal(await button("Edit").count(), 0);
  await screenshot(page, "stream");
  await page.setViewportSize(NARROW);
  await button("Delete").click();
  await dialog().getByText("3 items and 1 consumer group").waitFor();
  await screenshot(page, "delete-narrow");
  await page.setViewportSize(WIDE);
  await dialog().getByRole("button", { name: "Cancel" }).click();
  assert.match(await cluster.redis("XLEN jobs"), /^:3/);
  await remove();

  const note = page.getByText("This is one page of a scan");
  assert.equal(await note.count(), 0);
  await cluster.redis(`MSET ${Array.from({ length: 1000 }, (_, number) => `bulk:${number} 1`).join(" ")}`);
  await note.waitFor();
});

test("a member that does not host a keyspace passes the change on", async () => {
  for (const { name, url } of cluster.members) {
    await eventually(() => cluster.althing("put", "--keyspace", "placed", "far", "first"));
    await open("placed", "far", url);
    await see(shownValue(), "first");
    await edit(name);
    await see(shownValue(), name);
  }
});

test("a change needs the right to write, and the audit log has its user and key but not its value", async () => {
  await cluster.althing("put", "app/color", "blue");
  await cluster.redis("SET app/color blue");
  await api("PUT", "/v1/kv/app/color", "blue");
  await api("PUT", "/althing/v1/eventual/carts/keys/app/color", "blue");
  await cluster.zookeeper([CREATE, "/color", "blue", ...OPEN_ACL, 0]);
  await cluster.althing("put", "--keyspace", "placed", "app/color", "blue");
  const keyspaces = ["default", "redis", "carts", "zookeeper", "placed"];
  for (const command of [
    "user add root:rootpw",
    "user grant-role root root",
    "user add olga:olgapw",
    "user grant-role olga root",
    "user add vic:vicpw",
    "role add viewer",
    ...keyspaces.map((keyspace) => `role grant-permission viewer read ${keyspace === "zookeeper" ? "/color" : "app/"} --prefix --keyspace ${keyspace}`),
    "role grant-permission viewer read app/ --prefix --scope consul-kv",
    "user grant-role vic viewer",
    "auth enable",
  ]) {
    await cluster.althing(...command.split(" "));
  }
  const keyIn = (keyspace) => (keyspace === "zookeeper" ? "/color" : "app/color");

  await open("default", "");
  await logIn(page, "vic", "vicpw");
  for (const keyspace of ["default", "redis", "carts", "zookeeper", "Consul KV"]) {
    await open(keyspace, keyIn(keyspace));
    await page.getByRole("navigation", { name: "Folders" }).getByText(keyspace).waitFor();
    await see(page, "Your roles do not allow this change.");
    assert.ok((await button("Edit").isDisabled()) && (await button("Delete").isDisabled()));
  }
  await open("zookeeper", "");
  await search(page, "Path", "/color");
  await see(keyList(page), "color");

  await open("default", "raw0");
  await see(page, "You may not read this");
  await cluster.althing("--user", "root:rootpw", "role", "grant-permission", "viewer", "read", "raw0");
  await page.getByText("Created at revision").waitFor();

  const routes = ["default", "redis", "placed"].map((keyspace) => `dashboard/value?keyspace=${keyspace}&key=app/color&if_tag=*`);
  for (const route of [...routes, "zookeeper/zookeeper/node?path=/color&if_mzxid=*", "eventual/carts/keys/app/color"]) {
    assert.equal((await api("PUT", `/althing/v1/${route}`, "red", "vic")).status, 403, route);
    assert.equal((await api("DELETE", `/althing/v1/${route}`, undefined, "vic")).status, 403, route);
    assert.equal((await api("DELETE", `/althing/v1/${route}`)).status, 401, route);
  }

  await page.getByRole("button", { name: "Log out" }).click();
  await logIn(page, "olga", "olgapw");
  for (const keyspace of [...keyspaces, "Consul KV"]) {
    await open(keyspace, keyIn(keyspace));
    await page.getByRole("navigation", { name: "Folders" }).getByText(keyspace).waitFor();
    await see(shownValue(), "blue");
    await edit("vermilion");
    await see(shownValue(), "vermilion");
    await remove();
  }
  const lines = [
    ...["edited", "deleted"].flatMap((verb) => ["default", "redis", "placed", "zookeeper"].map((keyspace) => new RegExp(`${verb} in keyspace ${keyspace} the \\w+ ${keyIn(keyspace)}`))),
    ...["PUT", "DELETE"].flatMap((method) => ["/v1/kv", "/althing/v1/eventual/carts/keys"].map((route) => new RegExp(`${method} ${route}/app(/|%2F)color: 200`))),
  ];
  await eventually(async () => {
    const olgas = (await cluster.logs()).split("\n").filter((line) => line.includes("olga")).join("\n");
    lines.forEach((line) => assert.match(olgas, line));
    return true;
  });
  assert.doesNotMatch(await cluster.logs(), /vermilion/);
  assert.deepEqual(problems, []);
});

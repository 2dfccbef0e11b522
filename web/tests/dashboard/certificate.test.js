// A browser logs in with a client certificate.

import assert from "node:assert/strict";
import { mkdtemp, rm } from "node:fs/promises";
import { tmpdir } from "node:os";
import path from "node:path";
import { after, before, test } from "node:test";
import { launchBrowser, screenshot } from "../support/browser.js";
import { eventually, run, startCluster } from "./cluster.js";
import { goTo, keyList, openDashboard, see } from "./page.js";

let browser, cluster, directory;

const file = (name) => path.join(directory, name);

function certify(name, ...flags) {
  const key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", `${name}.key`];
  return run("openssl", ["req", "-x509", "-days", "2", "-subj", `/CN=${name}`, "-out", `${name}.crt`, ...key, ...flags], { cwd: directory });
}

before(async () => {
  directory = await mkdtemp(path.join(tmpdir(), "althing-certificates-"));
  await certify("ca");
  for (const name of ["member", "alice"]) {
    await certify(name, "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", "-addext", "subjectAltName=IP:127.0.0.1");
  }
  const flags = ["--cert-file", file("member.crt"), "--key-file", file("member.key"), "--trusted-ca-file", file("ca.crt"), "--client-cert-auth"];
  cluster = await startCluster({ hasTls: true, flags });
  for (const command of [
    "put app/color blue",
    "put secret/password hunter2",
    "user add root:rootpw",
    "user grant-role root root",
    "user add alice --no-password",
    "role add app",
    "role grant-permission app readwrite app/ --prefix",
    "user grant-role alice app",
    "auth enable",
  ]) {
    await cluster.althing(...command.split(" "));
  }
  browser = await launchBrowser();
});

after(() => Promise.all([browser?.close(), cluster?.stop(), rm(directory, { recursive: true, force: true })]));

test("the certificate's user needs no password, has their own rights, and is named in the audit log", async () => {
  const origin = cluster.members[0].tlsUrl;
  const clientCertificates = [{ origin, certPath: file("alice.crt"), keyPath: file("alice.key") }];
  const { page, problems } = await openDashboard(browser, origin, { clientCertificates, ignoreHTTPSErrors: true });
  await see(page.locator(".account"), "alice");
  assert.equal(await page.getByRole("button", { name: "Log out" }).count(), 0);

  await goTo(page, "Keys");
  await see(keyList(page), "app/");
  assert.equal(await keyList(page).getByText("secret/").count(), 0);
  await page.goto(`${origin}/ui/#/keys?key=app/color`);
  await page.getByRole("button", { name: "Delete" }).click();
  await page.getByRole("dialog").getByRole("button", { name: "Delete" }).click();
  await see(page.getByRole("dialog"), "The key is deleted.");
  await screenshot(page, "certificate");
  await eventually(async () => (await cluster.logs()).split("\n").some((line) => line.includes("alice") && line.includes("the key app/color")));
  assert.deepEqual(problems, []);
});

test("a browser without the certificate gets the login form", async () => {
  const { page } = await openDashboard(browser, cluster.url);
  await page.getByRole("heading", { name: "Log in to Althing" }).waitFor();
});

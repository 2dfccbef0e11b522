// Bundles each application into the crate that embeds it.
//
//   node build.js [--check] [APPLICATION...]
//
// With --check nothing is written, and the exit code is 1 if a committed file differs from its source.

import { mkdir, readFile, writeFile } from "node:fs/promises";
import path from "node:path";
import { parseArgs } from "node:util";
import { build } from "esbuild";

const WEB = import.meta.dirname;

/** Each application's folder here, and where its bundle is committed. */
const DESTINATIONS = {
  dashboard: "../crates/frontends/dashboard/assets",
  lab: "../crates/cli/lab/assets",
};

/** Files of an application's folder that are served as they are. */
const COPIED = ["index.html"];

/** The licences of the bundled packages, which ask to be shipped with every copy. */
async function licences(inputs) {
  const names = new Set(inputs.flatMap((input) => /^node_modules\/([^/]+)/.exec(input)?.[1] ?? []));
  const texts = [...names].sort().map(async (name) => {
    const text = await readFile(path.join(WEB, "node_modules", name, "LICENSE"), "utf8");
    return `\n/*! ${name}\n\n${text.replaceAll("\r", "").trim()}\n*/\n`;
  });
  return (await Promise.all(texts)).join("");
}

/** Returns the application's files, by name. */
async function bundle(application) {
  const result = await build({
    absWorkingDir: WEB,
    entryPoints: { "app.min": `${application}/main.tsx` },
    outdir: "out",
    bundle: true,
    minify: true,
    format: application === "dashboard" ? "iife" : "esm",
    target: ["chrome123", "firefox120", "safari17.5"],
    metafile: true,
    write: false,
  });
  const files = new Map(result.outputFiles.map((file) => [path.basename(file.path), file.text]));
  files.set("app.min.js", files.get("app.min.js") + (await licences(Object.keys(result.metafile.inputs))));
  files.set("icon.svg", await readFile(path.join(WEB, "shared/icon.svg"), "utf8"));
  for (const name of COPIED) {
    files.set(name, await readFile(path.join(WEB, application, name), "utf8"));
  }
  return files;
}

const { values, positionals } = parseArgs({ options: { check: { type: "boolean" } }, allowPositionals: true });
for (const application of positionals.length > 0 ? positionals : Object.keys(DESTINATIONS)) {
  if (!(application in DESTINATIONS)) {
    throw new Error(`unknown application "${application}": use ${Object.keys(DESTINATIONS).join(" or ")}`);
  }
  const destination = path.join(WEB, DESTINATIONS[application]);
  for (const [name, text] of await bundle(application)) {
    const file = path.join(destination, name);
    if (text === (await readFile(file, "utf8").catch(() => undefined))) {
      continue;
    }
    if (values.check) {
      console.error(`${file} does not match its source: run \`cargo xtask web\``);
      process.exitCode = 1;
    } else {
      await mkdir(destination, { recursive: true });
      await writeFile(file, text);
    }
  }
}

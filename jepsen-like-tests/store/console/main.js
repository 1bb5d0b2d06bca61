// Runs each test with a fresh tab and fresh members.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { chromium } from "playwright-core";
import { Cluster } from "./cluster.js";
import { FOREIGN_PAGE_TESTS } from "./foreign.js";
import { KUBERNETES_TESTS } from "./kubernetes.js";
import { OPERATOR_TESTS } from "./operator.js";
import { STORE_TESTS } from "./store.js";
import { Tab } from "./tab.js";

/** Keeps the member's headers. @param {import("playwright-core").Route} route */
async function fromSource(route) {
  const name = new URL(route.request().url()).pathname.split("/").pop();
  const body = readFileSync(new URL(`page/${name}`, import.meta.url));
  await route.fulfill({ response: await route.fetch(), body });
}

const browser = await chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: [
    "--disable-gpu",
    "--no-proxy-server",
    "--host-resolver-rules=MAP page.example 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
  ],
  // Chromium's sandbox does not run as root.
  chromiumSandbox: process.getuid?.() !== 0,
});
let [passed, failed] = [0, 0];
for (const [name, test] of Object.entries({ ...STORE_TESTS, ...OPERATOR_TESTS, ...KUBERNETES_TESTS, ...FOREIGN_PAGE_TESTS })) {
  if (!name.match(process.argv[2] ?? "")) continue;
  const [tab, cluster] = [new Tab(await browser.newPage()), new Cluster()];
  try {
    if (process.env.FROM_SOURCE) await tab.page.route("**/console/*.{js,css}", fromSource);
    await test(tab, cluster);
    assert.deepEqual(tab.faults, []);
    console.log(`ok ${name}`);
    passed += 1;
  } catch (error) {
    console.log(`FAILED ${name}:`, error, tab.faults, (await tab.page.innerText("body")).slice(0, 1500));
    failed += 1;
  } finally {
    await cluster.stop();
    await tab.page.close();
  }
}
await browser.close();
console.log(`suite console: ${passed} passed, ${failed} failed`);
process.exitCode = failed || !passed ? 1 : 0;

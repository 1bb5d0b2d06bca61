// Tests in which a foreign web page tries to use the store. The browser resolves page.example to 127.0.0.1.

import assert from "node:assert/strict";
import { once } from "node:events";
import { createServer } from "node:http";
import { base64 } from "./cluster.js";

const WAYS = ["fetch", "form", "preflight", "sandbox", "simple", "socket"];

/** Serves an empty page on a port of its own, and returns the port. */
async function servePage() {
  const server = createServer((_, response) => response.setHeader("content-type", "text/html").end("<body>"));
  await once(server.listen(0, "127.0.0.1").unref(), "listening");
  return /** @type {import("node:net").AddressInfo} */ (server.address()).port;
}

/**
 * Runs in the page. Writes one key in each of the WAYS, and waits for all responses.
 * @param {string} store
 */
async function writeInEveryWay(store) {
  const url = `${store}/v3/kv/put`;
  /** @type {(way: string) => string} */
  const body = (way) => JSON.stringify({ key: btoa(`page/${way}`) });
  /** @type {(target: EventTarget, ...names: string[]) => Promise<unknown>} */
  const event = (target, ...names) => new Promise((done) => names.map((it) => target.addEventListener(it, done)));
  const addFrame = (name = "") => document.body.appendChild(Object.assign(document.createElement("iframe"), { name }));

  const json = { "content-type": "application/json" };
  await Promise.allSettled([
    fetch(url, { method: "POST", body: body("fetch") }),
    fetch(url, { method: "POST", body: body("simple"), mode: "no-cors" }),
    fetch(url, { method: "POST", body: body("preflight"), headers: json }),
  ]);

  const socket = new WebSocket(url.replace("http", "ws") + "?method=POST");
  socket.onopen = () => socket.send(body("socket"));
  await event(socket, "message", "close");

  // A sandboxed frame sends `Origin: null`.
  const sandbox = addFrame();
  sandbox.sandbox.add("allow-scripts");
  sandbox.srcdoc = `<script>fetch("${url}", {method: "POST", mode: "no-cors", body: '${body("sandbox")}'})
    .catch(() => {}).then(() => parent.postMessage("done", "*"))</script>`;
  await event(window, "message");

  // A form sends `name=value`, which is JSON here.
  const result = addFrame("result");
  const form = document.body.appendChild(document.createElement("form"));
  Object.assign(form, { action: url, method: "POST", enctype: "text/plain", target: "result" });
  const name = body("form").replace("}", `,"value":"YWI`);
  form.append(Object.assign(document.createElement("input"), { name, value: '"}' }));
  form.submit();
  await event(result, "load");
}

/**
 * Returns the ways in which the page at `address` could write to the store, and deletes its keys.
 * @param {import("./tab.js").Tab} tab @param {import("./cluster.js").Member} member @param {string} address
 */
async function successfulWays(tab, member, address, store = member.url) {
  // Not the test's own page, where each rejected request would count as a fault.
  const page = await tab.page.context().browser()?.newPage();
  assert(page);
  try {
    await page.goto(address);
    await page.evaluate(writeInEveryWay, store);
  } finally {
    await page.close();
  }
  const range = { key: base64("page/"), range_end: base64("page0"), prev_kv: true };
  /** @type {{prev_kvs?: {key: string}[]}} */
  const { prev_kvs = [] } = await member.call("kv/deleterange", range);
  return prev_kvs.map(({ key }) => atob(key).replace("page/", ""));
}

/** @type {Record<string, import("./tab.js").Test>} */
export const FOREIGN_PAGE_TESTS = {
  async "a foreign page cannot write to engram dev"(tab, cluster) {
    const [member, port] = [await cluster.dev("--no-kubernetes"), await servePage()];
    for (const host of ["page.example", "127.0.0.1"]) {
      assert.deepEqual(await successfulWays(tab, member, `http://${host}:${port}/`), [], host);
    }
  },

  // DNS rebinding. The store's error page stands in for a page that was loaded before the name changed.
  async "a foreign page gains nothing by pointing its name at engram dev"(tab, cluster) {
    const member = await cluster.dev("--no-kubernetes");
    const rebound = member.url.replace("127.0.0.1", "page.example");
    assert.deepEqual(await successfulWays(tab, member, `${rebound}/page`, rebound), []);
  },

  async "a foreign page can write to engram dev if --cors or --host-whitelist names it"(tab, cluster) {
    const page = `http://page.example:${await servePage()}`;
    const member = await cluster.dev("--no-kubernetes", `--cors=${page}`, "--host-whitelist=page.example");
    const withOrigin = WAYS.filter((way) => way !== "sandbox");
    assert.deepEqual(await successfulWays(tab, member, page), withOrigin);
    const rebound = member.url.replace("127.0.0.1", "page.example");
    assert.deepEqual(await successfulWays(tab, member, `${rebound}/page`, rebound), withOrigin);
  },

  async "a foreign page can write to a member with etcd's defaults, in every way"(tab, cluster) {
    const member = await cluster.store();
    assert.deepEqual(await successfulWays(tab, member, `http://page.example:${await servePage()}/`), WAYS);
  },
};

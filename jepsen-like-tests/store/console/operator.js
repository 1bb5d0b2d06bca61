// Tests of the views with which an operator finds the cause of a problem.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { once } from "node:events";
import { Member, base64, freePorts } from "./cluster.js";
import { MARKUP } from "./store.js";

/** @type {Record<string, import("./tab.js").Test>} */
export const OPERATOR_TESTS = {
  async "a follower shows a frozen member, with the doctor's findings"(tab, cluster) {
    await cluster.store(3);
    const states = await Promise.all(cluster.members.map((member) => member.call("maintenance/status")));
    const [follower, frozen] = cluster.members.filter((_, at) => states[at].leader !== states[at].header.member_id);
    await follower.fill(Array.from({ length: 3000 }, (_, at) => `k${at}`));
    await tab.open(follower);
    await tab.sees("tr", new RegExp(`${frozen.name}followerhealthy0 entries.*iBno TLS`));
    frozen.child?.kill("SIGSTOP");
    await tab.sees("tr", `${frozen.name}followerunreachable`);
    await tab.sees("tr", new RegExp(`^members.*${frozen.name}`));
    // The writes came before the page was opened, so only the member's history has them.
    await tab.sees(".tile:has-text('Writes') .y-axis", /^\d(00|K)/);
    await tab.sees(".x-axis", "now");
    await tab.looksRight("frozen");
  },

  async "the load, the sizes, the limits and the tree name a prefix"(tab, cluster) {
    const member = await cluster.store();
    await member.fill([...Array.from({ length: 700 }, (_, at) => `/shop/orders/${at}`), "/shop/users/ann", "/x/y"]);
    await member.call("engram/limit/change", { set_quota: { prefix: base64("/shop/"), max_bytes: 1 << 20 } });
    await tab.open(member, "load?by=key");
    for (let count = 0; count < 20; count += 1) await member.put(MARKUP, "hot");
    await tab.sees("tr", MARKUP);
    await tab.looksRight("load");
    await tab.click("Largest prefixes");
    await tab.sees("tr", "/shop/orders/700");
    await tab.click("Slowest requests");
    await tab.sees("tr", /127\.0\.0\.1.*Txn/);
    await tab.click("Limits");
    await tab.sees("tr", "/shop/1 MiBenforced");
    await tab.open(member, "keys");
    await tab.click("▸ /shop/701");
    await tab.sees(".branch .branch a", "orders/700");
    await tab.click("▸ users/1");
    await tab.sees(".bar", /^1 shown/);
    await tab.looksRight("tree");
  },

  async "a pod opens with the reason why it waits, its owners, its events and YAML"(tab, cluster) {
    await tab.open(await cluster.dev(), "objects");
    const labels = { app: "no" };
    const spec = { nodeSelector: { disk: "gold" }, containers: [{ name: "c", image: "shop:1" }] };
    await cluster.create("/apis/apps/v1/namespaces/default/deployments", {
      metadata: { name: "web" },
      spec: { selector: { matchLabels: labels }, template: { metadata: { labels }, spec } },
    });
    await tab.click("Events");
    await tab.sees("tr", "FailedScheduling");
    await tab.click("Objects");
    await tab.sees("tr", "Pending");
    await tab.click("web-");
    await tab.sees("dialog .warn", "Unschedulable: 0/3 nodes");
    await tab.sees("dialog a", "Deployment web");
    await tab.sees("dialog tr", "FailedScheduling");
    await tab.looksRight("pod");
    await tab.click("YAML");
    await tab.sees("pre", /^apiVersion: v1\nkind: Pod\nmetadata:\n.* {4}app: "no"\n.* {2}containers:\n {2}- /s);
    await tab.lacks("managedFields");
    await tab.open(cluster.members[0], "load?by=resource");
    await tab.sees("tr", "deployments.apps");
    await tab.looksRight("resources");
  },

  async "one command opens the console of a cluster with mutual TLS"(tab, cluster) {
    const [port, apiPort, folder] = [await freePorts(), await freePorts(), `${cluster.folder}/one`];
    const ports = [`--client-port=${port}`, `--peer-port=${port + 1}`, `--api-port=${apiPort}`];
    const init = ["cluster", "init", "--store-only", "--name=one", "--address=127.0.0.1", `--data-dir=${folder}`];
    cluster.members = [new Member("one", port, [...init, ...ports])];
    await cluster.members[0].start();
    const script = 'eval "$("$ENGRAM_BIN" cluster env --data-dir "$0")" && exec "$ENGRAM_BIN" ctl console';
    const command = spawn("bash", ["-c", script, folder]);
    try {
      const url = String(await once(command.stdout, "data", { signal: AbortSignal.timeout(60_000) })).trim();
      await tab.page.goto(url);
      await tab.sees("tr", /oneleaderhealthy.*days left/);
      await tab.looksRight("mutual-tls");
      await tab.click("Keys");
      await tab.sees("td", "/engram/cluster/");
      await tab.click("Watches");
      await tab.sees(".tile", /Watchers[1-9]/);
      for (const path of ["../v3/kv/put", "/v3/kv/range", "/wrong/v3/kv/range"]) {
        assert.equal((await fetch(new URL(path, url), { method: "POST" })).status, 403);
      }
    } finally {
      command.kill();
    }
  },
};

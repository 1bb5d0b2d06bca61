// Tests of the views of Kubernetes objects and events.

import assert from "node:assert/strict";
import { base64 } from "./cluster.js";
import { MARKUP } from "./store.js";

/** A protobuf field of under 128 bytes. @type {(number: number, content: string) => string} */
const field = (number, content) => String.fromCharCode(number * 8 + 2, content.length) + content;

/** @type {(kind: string, content: string) => string} */
const envelope = (kind, content) => `k8s\0${field(1, field(2, kind))}${field(2, content)}`;

/** @type {Record<string, import("./tab.js").Test>} */
export const KUBERNETES_TESTS = {
  async "a rollout appears in objects and events, and a Secret only on request"(tab, cluster) {
    await tab.open(await cluster.dev(), "objects");
    await tab.sees(".empty", "No pods found");
    const labels = { app: "web" };
    const template = { metadata: { labels }, spec: { containers: [{ name: "c", image: "shop:1" }] } };
    await cluster.create("/apis/apps/v1/namespaces/default/deployments", {
      metadata: { name: "web" },
      spec: { replicas: 4, selector: { matchLabels: labels }, template },
    });
    await tab.sees("tr", /web-.*defaultRunningnode-/);
    await tab.sees(".resources a", "pods4");
    await tab.sees(".resources a", "nodes3");
    await tab.looksRight("objects");
    await tab.click("deployments");
    await tab.sees("tr", "webdefault4/4 readyshop:1");
    await tab.click("web");
    await tab.click("Stored value");
    await tab.sees("pre", '"readyReplicas": 4');
    await tab.looksRight("detail");
    await tab.click("Close");
    await tab.click("Events");
    await tab.sees("tr", "ScalingReplicaSet");
    await tab.looksRight("events");
    await tab.submit({ "Event contains": "successfulcreate" });
    await tab.sees(".bar", /^4 shown/);

    await tab.click("Watches");
    await tab.sees(".bar", "Changes after");
    const password = base64("sesame");
    await cluster.create("/api/v1/namespaces/default/secrets", {
      metadata: { name: "vault", annotations: { copy: password } },
      data: { password },
    });
    await tab.sees("tr", "vault(hidden)");
    await tab.lacks(password);
    await tab.click("Objects");
    await tab.sees(".resources a", "secrets");
    await tab.click("secrets");
    await tab.click("vault");
    await tab.sees("dialog", "This value is hidden");
    await tab.lacks(password);
    await tab.click("Show the secret");
    await tab.sees("pre", password);
  },

  async "the history shows authors and differences, and hides Secrets"(tab, cluster) {
    const member = await cluster.dev("--history");
    await member.call("engram/versions");
    const password = base64("sesame");
    await cluster.create("/api/v1/namespaces/default/secrets", { metadata: { name: "vault" }, data: { password } });
    await cluster.create("/api/v1/namespaces/default/pods", {
      metadata: { name: "web", annotations: { note: MARKUP } },
      spec: { containers: [{ name: "c", image: "shop:1" }] },
    });
    await tab.open(member, "objects");
    await tab.sees("tr", "Running");
    await tab.click("web");
    await tab.click("All changes");
    await tab.sees("tr", /updated.*scheduler.*\+ spec.nodeName/);
    await tab.sees("tr", /created.*admin.*shop:1/);
    await tab.looksRight("history");
    await tab.click("History");
    await tab.sees("label", "Prefix");
    await tab.submit({ Prefix: "/registry/pods/" });
    await tab.sees("tr", /webcreated.*scheduler.*admin/);
    await tab.submit({ Prefix: "/registry/secrets/" });
    await tab.sees("tr", "vaultcreated");
    await tab.click("/registry/secrets/default/vault");
    await tab.sees("tr", "(hidden)");
    await tab.lacks(password);
    await member.put("/going", '{"metadata":{}}');
    await member.put("/going", '{"metadata":{"deletionTimestamp":"2026-01-31T14:05:00Z"}}');
    await tab.open(member, `history?of=${base64("/going")}`);
    await tab.sees("tr", "deletion requested");
    for (const count of [1, 40_000]) await member.put("/wide", JSON.stringify({ ["k".repeat(60_000)]: Array(count).fill(1) }));
    await tab.open(member, `history?of=${base64("/wide")}`);
    await tab.sees("tr", "39959 more lines");
  },

  async "protobuf, encrypted, custom and malformed objects are listed"(tab, cluster) {
    const member = await cluster.store();
    const values = {
      health: "",
      "pods/a/binary": envelope("Pod", field(1, "") + field(3, field(1, "Pending"))),
      "pods/a/broken": "null",
      "pods/a/odd": '{"metadata":{},"status":{"phase":{"toString":1}}}',
      "pods/ab/sealed": "k8s:enc:aesgcm:v1:key:…",
      "garden.test/trees/oak": JSON.stringify({ metadata: {}, status: { phase: MARKUP } }),
      "events/a/1": envelope("Event", field(1, "") + field(2, "") + field(4, MARKUP)),
      "events/a/2": "k8s\0\n",
    };
    for (const [key, value] of Object.entries(values)) await member.put(`/other/${key}`, value);
    await tab.open(member, "objects?registry=/other");
    await tab.sees(".bar", "4 shown");
    assert.deepEqual(await tab.column(3), ["Pending", "unreadable", "unreadable", "encrypted"]);
    await tab.submit({ Namespace: "a", "Key contains": "b" });
    await tab.sees(".bar", "2 found among 3");
    assert.deepEqual(await tab.column(1), ["binary", "broken"]);
    await tab.click("trees.garden.test");
    await tab.sees("tr", `oak${MARKUP}`);
    await tab.open(member, "events?registry=/other");
    await tab.sees(".bar", "2 shown");
    assert.deepEqual(await tab.column(6), ["", MARKUP]);
  },
};

// Tests of the views of the store.

import assert from "node:assert/strict";
import { base64 } from "./cluster.js";

export const MARKUP = `<img src=x onerror="alert(1)">&amp;?a=%zz#'`;

/** @type {(prefix: string, count: number) => string[]} */
const numbered = (prefix, count) =>
  Array.from({ length: count }, (_, at) => prefix + String(at).padStart(5, "0"));

/** @type {Record<string, import("./tab.js").Test>} */
export const STORE_TESTS = {
  async "the overview follows writes, alarms and the loss of members"(tab, cluster) {
    await cluster.store(3);
    const { members } = cluster;
    const states = await Promise.all(members.map((member) => member.call("maintenance/status")));
    const leader = members[states.findIndex((it) => it.leader === it.header.member_id)];
    const followers = members.filter((member) => member !== leader);
    await tab.open(leader);
    await tab.sees(".tile", new RegExp(`Leader${leader.name}.*quorum 2 of 3`));
    await tab.sees("tr", new RegExp(`leaderhealthy.*${BigInt(states[0].leader).toString(16)}`));
    await tab.sees(".tile", "Writes / s0");
    await Promise.all([tab.sees(".tile", /Writes \/ s[1-9]/), leader.fill(numbered("k", 1500))]);
    await tab.sees(".tile", "Keys1,500");
    await followers[0].kill();
    await tab.sees("tr", `${followers[0].name}followerunreachable`);
    await tab.looksRight("overview");
    const alarm = { action: "ACTIVATE", alarm: "NOSPACE", memberID: states[0].leader };
    await leader.call("maintenance/alarm", alarm);
    await tab.sees(".banner", "NOSPACE");
    await tab.open(followers[1]);
    await leader.kill();
    await tab.sees(".tile", "Leadernone");
    await tab.click("Keys");
    await tab.sees("td", "k00000");
  },

  async "pages have every key once, and a filter searches beyond the page"(tab, cluster) {
    const member = await cluster.store();
    await tab.open(member, "keys");
    await tab.sees(".empty", "No keys found");
    const orders = numbered("/orders/", 120);
    await member.fill([...orders, "/orders0", ...numbered("/users/", 21_000)]);
    await tab.submit({ Prefix: "/orders/" });
    const seen = [];
    for (const state of ["50 shown, 70 more", "50 shown, 20 more", "20 shown"]) {
      if (seen.length) await tab.click("Next page");
      await tab.sees(".bar", state);
      seen.push(...(await tab.column(1)));
    }
    assert.deepEqual(seen, orders);
    await tab.lacks("Next page");
    await tab.looksRight("keys");
    await tab.submit({ Prefix: "", "Key contains": "S/20999" });
    await tab.sees(".bar", "0 found among 20,000, 1,121 not searched yet");
    await tab.click("Next page");
    await tab.sees(".bar", "1 found");
    assert.deepEqual(await tab.column(1), ["/users/20999"]);
  },

  async "keys and values stay text"(tab, cluster) {
    const member = await cluster.store();
    /** @type {[string | Buffer, string][]} */
    const cases = [
      [MARKUP, MARKUP],
      ["größe/日本", "größe/日本"],
      ["a\u202eb\x1b", "a\\xe2\\x80\\xaeb\\x1b"],
      [Buffer.from([0xff, 0, 0x41]), "\\xff\\x00A"],
    ];
    await tab.open(member, "watches");
    await tab.sees(".empty", "Waiting");
    for (const [bytes, text] of cases) {
      await member.put(bytes, bytes);
      await tab.sees("tr", text + text);
    }
    await tab.click("Keys");
    await tab.sees(".bar", "4 shown");
    for (const [, text] of cases) {
      await tab.page.locator("td a", { hasText: text }).click();
      assert.equal(await tab.page.textContent("dialog pre"), text);
      await tab.page.keyboard.press("Escape");
    }
    await tab.submit({ Prefix: MARKUP });
    await tab.sees(".bar", "1 shown");
    await tab.lacks("<img src=\"x\"");
    await assert.rejects(tab.page.evaluate("document.body.innerHTML = '<b>'"), /TrustedHTML/);
    tab.faults = tab.faults.filter((fault) => !fault.includes("TrustedHTML"));
  },

  async "a key shows its exact value and its versions until they are compacted"(tab, cluster) {
    const member = await cluster.store();
    await member.put("config", "first");
    const { header } = await member.put("config", '{"id":9007199254740993,"1":["a, \\"{",{}]}');
    await tab.open(member, "keys");
    await tab.click("config");
    const indented = '{\n  "id": 9007199254740993,\n  "1": [\n    "a, \\"{",\n    {}\n  ]\n}';
    assert.equal(await tab.page.textContent("pre"), indented);
    await tab.click("Previous version");
    await tab.sees("pre", "first");
    await member.call("kv/compaction", { revision: header.revision });
    await tab.page.reload();
    await tab.sees("dialog", "compacted");
    await member.put("large", JSON.stringify({ text: 'é"'.repeat(300_000) }));
    await tab.open(member, `keys?key=${base64("large")}`);
    assert.equal(JSON.parse((await tab.page.textContent("pre")) ?? "").text.length, 600_000);
  },

  async "a watch misses nothing over a restart and keeps a bounded list"(tab, cluster) {
    const member = await cluster.store();
    await tab.open(member, "watches");
    await tab.sees(".tile", "Watchers1");
    await member.put("/other", "");
    await tab.submit({ Prefix: "/jobs/" });
    await tab.sees(".bar", "after revision 2: 0");
    await member.put("/jobs/a", "queued");
    await tab.sees("tr", "queued");
    await member.kill();
    await tab.sees("#error", "does not answer");
    await tab.page.context().setOffline(true);
    await member.start();
    await member.put("/other", "");
    await member.call("kv/deleterange", { key: base64("/jobs/a") });
    await tab.page.context().setOffline(false);
    await tab.sees("tr", "delete");
    await tab.page.locator("#error").waitFor({ state: "hidden" });
    assert.deepEqual(await tab.column(1), ["5", "3"]);
    await tab.looksRight("watches");
    await tab.click("Pause");
    await member.fill(numbered("/jobs/", 500));
    await tab.sees(".bar", ": 502");
    await tab.lacks("/jobs/00499");
    await tab.click("Resume");
    await tab.sees("td", "/jobs/00499");
    assert.equal((await tab.column(1)).length, 100);
  },

  async "a user sees only what the user's roles may read"(tab, cluster) {
    const member = await cluster.store();
    await member.fill(["/shop/open", "/registry/pods/a/classified", "/registry/events/a/classified"]);
    for (const name of ["root", "ann"]) {
      await member.call("auth/user/add", { name, password: "right" });
      await member.call("auth/role/add", { name });
      await member.call("auth/user/grant", { user: name, role: name });
    }
    const perm = { key: base64("/shop/"), range_end: base64("/shop0") };
    await member.call("auth/role/grant", { name: "ann", perm });
    await member.call("auth/enable");
    const views = ["keys", "watches", "objects", "events"];
    /** @type {(view: string, selector: string, text: string) => Promise<void>} */
    const refused = async (view, selector, text) => {
      await tab.open(member, view);
      await tab.page.reload();
      await tab.sees(selector, text);
      await tab.lacks("classified");
    };
    for (const view of [...views, "overview"]) await refused(view, "h1", "Sign in");
    await tab.submit({ User: "ann", Password: "wrong" });
    await tab.sees("#error", "authentication failed");
    await tab.looksRight("sign-in");
    await tab.submit({ Password: "right" });
    await tab.sees(".tile", "Leaderm1");
    for (const view of views) await refused(view, "#error", "permission denied");
    await tab.open(member, "keys?prefix=/shop/");
    await tab.sees("td", "/shop/open");
    await tab.click("Sign out");
    await tab.lacks("/shop/open");
    await refused("keys?prefix=/shop/", "h1", "Sign in");
  },
};

// The view of the load: who causes it, which keys it concerns, and which limits apply.

import { call } from "./api.js";
import { preview } from "./bytes.js";
import { badge, box, element, muted, table, tabs, update } from "./dom.js";
import { number, size } from "./format.js";
import { address } from "./route.js";

/** @typedef {Record<string, string | undefined>} Row The gateway omits fields that are zero. */

const TITLES = {
  user: "Users",
  certificate: "Certificates",
  address: "Addresses",
  prefix: "Prefixes",
  key: "Hottest keys",
  size: "Largest prefixes",
  slowest: "Slowest requests",
  "kubernetes-user": "Kubernetes users",
  resource: "Resources",
  namespace: "Namespaces",
  limits: "Limits",
};
const HEADINGS = ["Name", "Calls / s", "Received / s", "Sent / s", "Time / s", "Watch streams", "Watch lag"];

/** @param {import("./route.js").Visit} visit */
export function showLoad({ root, params: { by = "user", under = "" }, repeat }) {
  const content = box("");
  const links = Object.entries(TITLES);
  root.append(tabs("Tables", links.map(([it, text]) => [text, address({ by: it, under: "" }), it === by])), content);
  // Measuring the sizes reads the whole history.
  if (by === "size") repeat(300_000, async () => update(content, await sizes(under)));
  else if (by === "limits") repeat(3000, async () => update(content, await limits()));
  else repeat(2000, async () => update(content, ...(await load(by))));
}

/** @type {(base64?: string) => HTMLElement} */
const name = (base64 = "") => element("code", {}, preview(atob(base64)) || "(none)");

/** @type {(by: string) => Promise<HTMLElement[]>} */
async function load(by) {
  /** @type {{tables: {by: string, rows?: Row[]}[], slowest?: Row[], missing_members?: string[]}} */
  const { tables, slowest = [], missing_members = [] } = await call("engram/load");
  const missing = box("banner", ...missing_members.map((it) => box("", `${it} sends no report, and is not included.`)));
  if (by === "slowest") {
    const rows = slowest.map(({ duration_us = 0, age_ms = 0, client = "", request = "" }) => [
      `${number(Number(duration_us) / 1000)} ms`,
      `${Math.round(Number(age_ms) / 1000)} s`,
      client,
      element("code", {}, request),
    ]);
    return [missing, table(["Duration", "Age", "Client", "Request"], rows, "No recent requests.")];
  }
  const found = tables.find((it) => it.by === by);
  const rows = (found?.rows ?? []).map((row) => {
    const rate = (/** @type {string} */ field) => Number(row[`${field}_per_minute`] ?? 0) / 60;
    const lag = Number(row.watch_lag_ms ?? 0) / 1000;
    return [
      name(row.name),
      number(rate("calls")),
      size(rate("received_bytes")),
      size(rate("sent_bytes")),
      `${number(rate("time_us") / 1000)} ms`,
      number(row.watch_streams ?? 0),
      lag >= 1 ? badge(`${number(lag)} s`, "warn") : muted("none"),
    ];
  });
  const note = element("p", {}, muted("Rates are the sum over all members, during the last 10 to 20 seconds."));
  return [missing, table(HEADINGS, rows, found ? "No recent load." : "No API server runs in a member's process."), note];
}

/** @type {(prefix: string) => Promise<HTMLElement>} */
async function sizes(prefix) {
  /** @type {{prefixes?: Row[]}} */
  const { prefixes = [] } = await call("engram/sizes", { prefix });
  const rows = prefixes.map((row) => [
    element("a", { href: address({ under: row.prefix ?? "" }) }, name(row.prefix)),
    number(row.keys ?? 0),
    size(Number(row.live_bytes ?? 0)),
    number(row.history_versions ?? 0),
    size(Number(row.history_bytes ?? 0)),
  ]);
  return table(["Prefix", "Keys", "Size", "Old versions", "History"], rows, "No keys found.");
}

/** @type {() => Promise<HTMLElement>} */
async function limits() {
  /** @type {{limits?: (Row & {limit: Row & {client: Row}})[], quotas?: Row[]}} */
  const { limits = [], quotas = [] } = await call("engram/limit/list");
  const mode = (/** @type {Row} */ row) => (row.report_only ? badge("report only", "muted") : badge("enforced", "warn"));
  const clients = limits.map(({ limit, exceeded = 0, rejected = 0 }) => {
    const { client, blocked, calls_per_second: calls, bytes_per_second: bytes } = limit;
    const parts = [blocked && "blocked", calls && `${number(calls)} calls/s`, bytes && `${size(Number(bytes))}/s`];
    const usage = `exceeded ${number(exceeded)} times, ${number(rejected)} rejected`;
    return [client.user ? "user" : "address", client.user ?? client.address ?? "", parts.filter(Boolean).join(", "), mode(limit), usage];
  });
  const prefixes = quotas.map((it) => ["prefix", name(it.prefix), size(Number(it.max_bytes)), mode(it), size(Number(it.used_bytes ?? 0))]);
  return table(["Kind", "Name", "Limit", "Mode", "Usage"], [...clients, ...prefixes], "No limits. Set one with engram ctl limit.");
}

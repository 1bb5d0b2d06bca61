// The view of watches: this member's watchers, and the changes under a prefix as they happen.

import { decode, metrics, under, watch } from "./api.js";
import { fromText, preview } from "./bytes.js";
import { badge, box, element, keyLink, muted, searchForm, table, tile, update } from "./dom.js";
import { number } from "./format.js";
import { isSecret } from "./kubernetes.js";

/**
 * @typedef {import("./route.js").Visit} Visit
 * @typedef {{key: string, revision: string, deleted: boolean, text: string}} Change
 * @typedef {{changes: Change[], count: number, since?: bigint, next?: bigint}} Tail
 */

const CHANGES_MAX = 100;
const HEADINGS = ["Revision", "Change", "Key", "Value"];
const GAUGES = [
  ["Watchers", "watcher_total", "including this page"],
  ["Streams", "watch_stream_total", "open on this member"],
  ["Slow watchers", "slow_watcher_total", "catching up from history"],
  ["Pending events", "pending_events_total", "waiting to be sent"],
];

/** @param {Visit} visit */
export function showWatches(visit) {
  const [gauges, state, content] = [box("tiles"), muted(""), box("")];
  const pause = element("button", {}, "Pause");
  let paused = false;
  pause.onclick = () => {
    paused = !paused;
    pause.textContent = paused ? "Resume" : "Pause";
  };
  const form = searchForm({ prefix: "Prefix" }, visit.params, "Watch");
  visit.root.append(gauges, form, box("bar", state, pause), content);
  visit.repeat(2000, async () => {
    const now = await metrics();
    const tiles = GAUGES.map(([title, name, note]) =>
      tile(title, number(now(`etcd_debugging_mvcc_${name}`)), muted(note)),
    );
    update(gauges, ...tiles);
  });
  /** @type {Tail} */
  const tail = { changes: [], count: 0 };
  visit.repeat(2000, (recovered) => follow(tail, visit, recovered));
  visit.repeat(250, async () => {
    if (tail.since === undefined) return;
    const cut = tail.count > CHANGES_MAX ? `; ${CHANGES_MAX} are shown` : "";
    state.textContent = `Changes after revision ${tail.since}: ${number(tail.count)}${cut}`;
    if (!paused) update(content, table(HEADINGS, tail.changes.map(row), "Waiting for changes."));
  });
}

/**
 * Continues where the last stream ended, so a restart of the member leaves no gap.
 * @type {(tail: Tail, visit: Visit, recovered: () => void) => Promise<void>}
 */
async function follow(tail, { params, signal }, recovered) {
  const fields = { ...under(fromText(params.prefix ?? "")), start_revision: tail.next?.toString() };
  for await (const response of watch(fields, signal)) {
    if (response.compact_revision) {
      Object.assign(tail, { changes: [], count: 0, since: undefined, next: undefined });
      throw new Error("The changes since the last one shown were compacted. Starting again.");
    }
    if (response.canceled) throw new Error(response.cancel_reason ?? "The watch was canceled.");
    if (response.created) recovered();
    tail.since ??= BigInt(response.header.revision);
    tail.next ??= tail.since + 1n;
    const { events = [] } = response;
    if (!events.length) continue;
    const latest = events.slice(-CHANGES_MAX).map(change).reverse();
    tail.changes = [...latest, ...tail.changes].slice(0, CHANGES_MAX);
    tail.count += events.length;
    tail.next = BigInt(latest[0].revision) + 1n;
  }
}

/** @type {(event: {type?: string, kv: object}) => Change} */
function change(event) {
  const [kv, deleted] = [decode(event.kv), event.type === "DELETE"];
  const text = !deleted && isSecret(kv) ? "(hidden)" : preview(kv.value, 56);
  return { key: kv.key, revision: kv.mod_revision, deleted, text };
}

/** A deleted key links to its last value. @param {Change} change */
const row = ({ key, revision, deleted, text }) => [
  revision,
  deleted ? badge("delete", "warn") : badge("put", "good"),
  keyLink(key, preview(key), deleted ? String(BigInt(revision) - 1n) : revision),
  element("code", { className: "muted" }, text),
];

// The view of Kubernetes events, newest first.

import { range, under } from "./api.js";
import { fromText } from "./bytes.js";
import { badge, box, keyLink, muted, searchForm, table, update } from "./dom.js";
import { age, number } from "./format.js";
import { readObject, registry } from "./kubernetes.js";

const HEADINGS = ["Age", "Type", "Reason", "Namespace", "Object", "Message"];
const NEWEST = { limit: 300, sort_target: "MOD", sort_order: "DESCEND" };

/** @param {import("./route.js").Visit} visit */
export function showEvents({ root, params, repeat }) {
  const content = box("");
  const form = searchForm({ namespace: "Namespace", filter: "Event contains" }, params, "Search");
  root.append(form, content);
  const namespace = params.namespace ? fromText(`${params.namespace}/`) : "";
  const keys = under(`${registry(params)}events/${namespace}`);
  const filter = (params.filter ?? "").toLowerCase();
  /** @type {(cell: Node) => boolean} */
  const matches = (cell) => (cell.textContent ?? "").toLowerCase().includes(filter);
  repeat(5000, async () => {
    const { kvs, count, more } = await range({ ...keys, ...NEWEST });
    const rows = kvs.map(row).filter((cells) => cells.some(matches));
    const among = more ? `, from the newest ${kvs.length} of ${number(count)}` : "";
    const state = box("bar", muted(`${rows.length} shown${among}`));
    update(content, state, table(HEADINGS, rows, "No events found."));
  });
}

/** @param {import("./api.js").KeyValue} kv */
function row(kv) {
  const summary = (/** @type {any} */ event) => {
    const { kind = "", name = "", namespace = "" } = event.involvedObject;
    const count = event.series?.count ?? event.count;
    const time = event.series?.lastObservedTime ?? event.lastTimestamp;
    return [
      muted(age(time ?? event.metadata.creationTimestamp)),
      badge(event.type || "Normal", event.type === "Warning" ? "warn" : "muted"),
      box("", event.reason ?? "", muted(count > 1 ? ` ×${count}` : "")),
      box("", namespace),
      keyLink(kv.key, `${kind.toLowerCase()}/${name}`),
      box("prose", event.message ?? ""),
    ];
  };
  /** @param {string} why */
  const unreadable = (why) =>
    ["", badge(why, "muted"), "", "", keyLink(kv.key), ""].map((cell) => box("", cell));
  return readObject(kv, summary, unreadable);
}

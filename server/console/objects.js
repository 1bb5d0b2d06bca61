// The view of Kubernetes objects, read from the keys that an API server stores them under.

import { range, under } from "./api.js";
import { fromText, prefixEnd, toText } from "./bytes.js";
import { badge, box, element, keyLink, muted, searchForm, table, update } from "./dom.js";
import { age, number } from "./format.js";
import { details, health, readObject, registry } from "./kubernetes.js";
import { pager, readPage, refreshMs } from "./paging.js";
import { address } from "./route.js";

/**
 * @typedef {import("./bytes.js").Bytes} Bytes
 * @typedef {import("./api.js").KeyValue} KeyValue
 * @typedef {{path: string, name: string, count: number}} Resource
 */

const HEADINGS = ["Name", "Namespace", "Status", "Details", "Age"];
const RESOURCES_MAX = 1000;
/** The API server's own bookkeeping. */
const INTERNAL = ["ranges", "masterleases", "peerserverleases"];
const IRREGULAR_NAMES = new Map([
  ["minions", "nodes"],
  ["controllers", "replicationcontrollers"],
  ["ingress", "ingresses"],
  ["services/specs", "services"],
  ["services/endpoints", "endpoints"],
]);

/** @param {import("./route.js").Visit} visit */
export function showObjects({ root, params, repeat }) {
  const selected = params.resource ?? "pods";
  const menu = element("nav", { className: "card resources", ariaLabel: "Resources" });
  const form = searchForm({ namespace: "Namespace", filter: "Key contains" }, params, "Search");
  const content = box("");
  root.append(box("split", menu, box("", form, content)));
  repeat(30_000, async () => {
    const links = (await resources(registry(params))).map(({ path, name, count }) => {
      const href = address({ resource: path, from: "", filter: "", namespace: "" });
      const link = { href, title: name, ariaCurrent: path === selected ? "page" : null };
      return element("a", link, box("", name), muted(number(count)));
    });
    const none = box("empty muted", `No Kubernetes objects under ${toText(registry(params))}`);
    update(menu, ...(links.length ? links : [none]));
  });
  const prefix = registry(params) + fromText(`${selected}/`);
  repeat(refreshMs(params), async () => {
    const namespace = params.namespace ? fromText(`${params.namespace}/`) : "";
    const page = await readPage(prefix + namespace, params);
    // A list of Secrets never fetches their values.
    const kvs = selected === "secrets" ? page.kvs : await withValues(prefix + namespace, page);
    const rows = kvs.map((kv) => row(kv, prefix));
    update(content, pager(page, params), table(HEADINGS, rows, `No ${nameOf(selected)} found.`));
  });
}

/** @type {(prefix: Bytes, page: import("./paging.js").KeyPage) => Promise<KeyValue[]>} */
async function withValues(prefix, { kvs, searched, next }) {
  const adjacent = kvs.length > 0 && kvs.length === searched;
  const reads = adjacent
    ? [{ ...under(prefix, kvs[0].key), range_end: btoa(next), limit: 2 * kvs.length }]
    : kvs.map(({ key }) => ({ key: btoa(key) }));
  return (await Promise.all(reads.map(range))).flatMap((reply) => reply.kvs);
}

/** @type {(kv: KeyValue, prefix: Bytes) => import("./dom.js").Child[]} */
function row(kv, prefix) {
  const path = toText(kv.key.slice(prefix.length)).split("/");
  const names = [keyLink(kv.key, path.pop()), path.join("/")];
  if (!kv.value) return [...names, badge("hidden", "muted"), "", ""];
  const summary = (/** @type {any} */ object) => {
    const status = health(object);
    const created = age(object.metadata.creationTimestamp);
    return [status ? badge(...status) : "", box("prose muted", details(object)), created];
  };
  return [...names, ...readObject(kv, summary, (why) => [badge(why, "muted"), "", ""])];
}

/** @type {(path: string) => string} */
const nameOf = (path) => IRREGULAR_NAMES.get(path) ?? path.split("/").reverse().join(".");

/**
 * Finds the resources with one read each, by jumping from a key to the end of its resource.
 * @type {(prefix: Bytes) => Promise<Resource[]>}
 */
async function resources(prefix) {
  const found = [];
  let rest = await range({ ...under(prefix), limit: 1, keys_only: true });
  const { revision } = rest;
  for (let reads = 0; rest.count && reads < RESOURCES_MAX; reads += 1) {
    const [{ key }, before] = [rest.kvs[0], rest.count];
    // Custom resources are stored under their group, whose name has a dot.
    const path = key.slice(prefix.length).match(/^(services\/|[^/]*\.[^/]*\/)?[^/]+(?=\/)/)?.[0];
    const after = path ? prefixEnd(`${prefix}${path}/`) : `${key}\0`;
    rest = await range({ ...under(prefix, after), limit: 1, keys_only: true, revision });
    if (!path || INTERNAL.includes(path)) continue;
    found.push({ path: toText(path), name: nameOf(toText(path)), count: before - rest.count });
  }
  return found.sort((a, b) => a.name.localeCompare(b.name));
}

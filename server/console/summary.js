// The summary of one Kubernetes object: its status, why it waits, its owners and its events.

import { range, under } from "./api.js";
import { fromText } from "./bytes.js";
import { badge, box, element, keyLink, muted, table } from "./dom.js";
import { age } from "./format.js";
import { details, health, readObject } from "./kubernetes.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

const OWNERS_MAX = 8;
const EVENTS = { limit: 100, sort_target: "MOD", sort_order: "DESCEND" };
/** The conditions that report a problem when they are true. All others do when they are not. */
const PROBLEMS = /Pressure$|Unavailable$|Fail|Remaining$|^(Suspended|DisruptionTarget|ScalingLimited|Terminating)$/;
const IRREGULAR_PATHS = new Map([
  ["Node", "minions"],
  ["ReplicationController", "controllers"],
  ["Ingress", "ingress"],
  ["Service", "services/specs"],
]);

/** @type {(object: any, registry: Bytes) => Promise<HTMLElement>} */
export async function summarize(object, registry) {
  const [status, reasons] = [health(object), reasonsToWait(object)];
  const failure = (/** @type {Error} */ error) => muted(error.message);
  return box(
    "",
    element("p", {}, `${object.kind} `, status ? badge(...status) : "", " ", muted(details(object))),
    ...(reasons.length ? [element("h3", {}, "Why it waits"), ...reasons.map((it) => box("prose warn", it))] : []),
    element("h3", {}, "Owners"),
    await owners(object, registry).catch(failure),
    element("h3", {}, "Events"),
    await events(object, registry).catch(failure),
  );
}

/** @type {(object: any) => string[]} */
function reasonsToWait({ metadata, status }) {
  /** @type {Record<string, any[] | undefined>} */
  const { conditions, initContainerStatuses, containerStatuses } = status ?? {};
  const containers = [initContainerStatuses ?? [], containerStatuses ?? []].flat().filter((it) => it.state?.waiting);
  const problems = (conditions ?? []).filter((it) => (it.status === "True") === PROBLEMS.test(it.type));
  const reasons = [
    ...(metadata.deletionTimestamp && metadata.finalizers ? [["Finalizers", metadata.finalizers.join(", ")]] : []),
    ...containers.map(({ name, state }) => [`Container ${name}`, state.waiting.reason, state.waiting.message]),
    ...(status?.phase === "Succeeded" ? [] : problems.map((it) => [it.reason ?? it.type, it.message])),
  ];
  return [...new Set(reasons.map((parts) => parts.filter(Boolean).join(": ")))];
}

/** Lists the owners, and their owners in turn. @type {(object: any, registry: Bytes) => Promise<HTMLElement>} */
async function owners({ metadata }, registry) {
  const [references, links] = [[...(metadata.ownerReferences ?? [])], box("")];
  for (let at = 0; at < Math.min(references.length, OWNERS_MAX); at += 1) {
    const { apiVersion = "", kind, name } = references[at];
    const plural = `${kind.toLowerCase().replace(/([^aeou])y$/, "$1ie").replace(/(s|x|ch|sh)$/, "$1e")}s`;
    // The reference does not show whether the owner is a custom resource, or has a namespace.
    const paths = [`${apiVersion.split("/")[0]}/${plural}`, IRREGULAR_PATHS.get(kind) ?? plural];
    const keys = paths.flatMap((path) => [`${path}/${metadata.namespace}/${name}`, `${path}/${name}`]);
    const replies = await Promise.all(keys.map((key) => range({ key: btoa(registry + fromText(key)) })));
    const [kv] = replies.flatMap(({ kvs }) => kvs);
    links.append(box("", kv ? keyLink(kv.key, `${kind} ${name}`) : `${kind} ${name} (not found)`));
    if (kv) references.push(...readObject(kv, (it) => it.metadata.ownerReferences ?? [], () => []));
  }
  return references.length ? links : muted("None");
}

/** @type {(object: any, registry: Bytes) => Promise<HTMLElement>} */
async function events({ kind, metadata: { name, namespace = "default" } }, registry) {
  // By convention, the name of an event starts with the name of its object.
  const { kvs } = await range({ ...under(registry + fromText(`events/${namespace}/${name}.`)), ...EVENTS });
  /** @type {(event: any) => import("./dom.js").Child[][]} */
  const toRows = ({ involvedObject, series, lastTimestamp, metadata, type, reason = "", message = "" }) => {
    if (involvedObject.kind !== kind || involvedObject.name !== name) return [];
    const time = age(series?.lastObservedTime ?? lastTimestamp ?? metadata.creationTimestamp);
    return [[muted(time), badge(reason, type === "Warning" ? "warn" : "muted"), box("prose", message)]];
  };
  return table(["Age", "Reason", "Message"], kvs.flatMap((kv) => readObject(kv, toRows, () => [])), "No events.");
}

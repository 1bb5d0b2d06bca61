// How Kubernetes objects are stored, and what a table says about one.

import { fromText, parseJson } from "./bytes.js";
import { MAGIC, decodeProtobuf } from "./protobuf.js";

/**
 * @typedef {import("./api.js").KeyValue} KeyValue
 * @typedef {[text: string, tone: import("./dom.js").Tone]} Health
 */

/** The API server's `--etcd-prefix`, with a slash at its end. */
export const registry = (/** @type {import("./route.js").Params} */ params) =>
  fromText(params.registry ?? "/registry").replace(/\/?$/, "/");

/** @type {(kv: KeyValue) => boolean} */
export const isSecret = ({ key, value }) =>
  /(^|\/)secrets\//.test(key) || /"kind":\s*"Secret"/.test(value);

/**
 * Summarizes a stored object. Anything can be stored under any key, and one bad value must not
 * take the whole table down.
 * @template Summary
 * @param {KeyValue} kv
 * @param {(object: any) => Summary} summarize
 * @param {(why: string) => Summary} unreadable
 */
export function readObject({ value }, summarize, unreadable) {
  if (value.startsWith("k8s:enc:")) return unreadable("encrypted");
  try {
    return summarize(value.startsWith(MAGIC) ? decodeProtobuf(value) : parseJson(value));
  } catch {
    return unreadable("unreadable");
  }
}

const GOOD_PHASES = ["Running", "Succeeded", "Active", "Bound", "Available"];
const MAIN_CONDITIONS = ["Ready", "Available", "Established", "Complete", "Failed"];

/** @type {(object: any) => Health | undefined} */
export function health({ kind, metadata, spec = {}, status = {} }) {
  if (metadata.deletionTimestamp) return ["Terminating", "warn"];
  /** @type {Record<string, any[]>} */
  const { conditions = [], containerStatuses = [] } = status;
  const waiting = containerStatuses.find((container) => container.state?.waiting?.reason);
  if (waiting) return [waiting.state.waiting.reason, "warn"];
  const main = conditions.find((condition) => MAIN_CONDITIONS.includes(condition.type));
  if (status.phase && kind !== "Node") {
    if (status.phase === "Running" && main && main.status !== "True") return ["Not ready", "warn"];
    if (status.phase === "Failed") return ["Failed", "bad"];
    return [status.phase, GOOD_PHASES.includes(status.phase) ? "good" : "warn"];
  }
  const wanted = status.desiredNumberScheduled ?? spec.replicas;
  if (wanted !== undefined && /^(Deployment|(Replica|Stateful|Daemon)Set)$/.test(kind)) {
    const ready = status.numberReady ?? status.readyReplicas ?? 0;
    return [`${ready}/${wanted} ready`, ready >= wanted ? "good" : "warn"];
  }
  if (!main) return undefined;
  if (main.status !== "True") return [`Not ${main.type.toLowerCase()}`, "warn"];
  return [main.type, main.type === "Failed" ? "bad" : "good"];
}

/** @type {(object: any) => string} */
export function details({ type, spec = {}, status = {} }) {
  /** @type {{image: string}[]} */
  const containers = spec.template?.spec?.containers ?? [];
  const facts = [type, spec.type, spec.clusterIP, spec.nodeName, status.podIP, spec.schedule];
  facts.push(status.nodeInfo?.kubeletVersion, ...containers.map(({ image }) => image));
  return facts.filter((fact) => fact && typeof fact === "string").join(" · ");
}

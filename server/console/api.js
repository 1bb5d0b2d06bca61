// The console's only source of data: the member's public JSON gateway and its metrics.
// Every call carries the user's own token, and none changes a key.

import { prefixEnd } from "./bytes.js";

/**
 * @typedef {import("./bytes.js").Bytes} Bytes
 * @typedef {{key: Bytes, value: Bytes, create_revision: string, mod_revision: string,
 *   version: string, lease?: string}} KeyValue
 */

const TIMEOUT_MS = 10_000;

export const userName = () => sessionStorage.getItem("user");
export const signOut = () => sessionStorage.clear();

/** @type {(error: Error) => boolean} */
export const needsSignIn = (error) =>
  /user name is empty|invalid auth token|revision of auth store is old/.test(error.message);

/** @type {(name: string, password: string) => Promise<void>} */
export async function signIn(name, password) {
  signOut();
  const { token } = await call("auth/authenticate", { name, password });
  sessionStorage.setItem("token", token);
  sessionStorage.setItem("user", name);
}

/** @type {(path: string, body?: object, signal?: AbortSignal) => Promise<Response>} */
export async function request(path, body, signal = AbortSignal.timeout(TIMEOUT_MS)) {
  const token = sessionStorage.getItem("token");
  const response = await fetch(`../${path}`, {
    method: body ? "POST" : "GET",
    headers: token ? { authorization: token } : {},
    body: JSON.stringify(body),
    signal,
  }).catch(() => {
    throw new Error("The member does not answer. What is shown may be out of date.");
  });
  if (response.ok) return response;
  const text = await response.text();
  const refusal = text.startsWith("{") ? JSON.parse(text) : { message: text };
  throw new Error((refusal.error ?? refusal).message || `HTTP ${response.status}`);
}

/** @type {(rpc: string, body?: object) => Promise<any>} */
export const call = async (rpc, body = {}) => (await request(`v3/${rpc}`, body)).json();

/**
 * Calls Engram's own service. Returns `undefined` if the user lacks the root role, or the member lacks the service.
 * @type {(rpc: string) => Promise<any>}
 */
export const callIfRoot = (rpc) =>
  call(`engram/${rpc}`).catch((error) => {
    if (!/permission denied|unknown service/.test(error.message)) throw error;
  });

/** @type {(kv: any) => KeyValue} */
export const decode = (kv) => ({ ...kv, key: atob(kv.key), value: atob(kv.value ?? "") });

/** The keys with a prefix, from one key on. @type {(prefix: Bytes, from?: Bytes) => object} */
export const under = (prefix, from = "") => ({
  key: btoa((from > prefix ? from : prefix) || "\0"),
  range_end: btoa(prefixEnd(prefix)),
});

/**
 * Reads from this member's own state, so that it also works without a quorum.
 * @param {object} fields of a RangeRequest
 * @returns {Promise<{kvs: KeyValue[], count: number, more: boolean, revision: string}>}
 */
export async function range(fields) {
  const reply = await call("kv/range", { ...fields, serializable: true });
  const { kvs = [], count = 0, more = false, header } = reply;
  return { kvs: kvs.map(decode), count: Number(count), more, revision: header.revision };
}

/**
 * The responses of one watch, until the stream ends.
 * @param {object} fields of a WatchCreateRequest
 * @param {AbortSignal} signal
 * @returns {AsyncGenerator<any>}
 */
export async function* watch(fields, signal) {
  const { body } = await request("v3/watch", { create_request: fields }, signal);
  if (!body) return;
  const reader = body.pipeThrough(new TextDecoderStream()).getReader();
  try {
    let rest = "";
    for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
      const lines = (rest + chunk.value).split("\n");
      rest = lines.pop() ?? "";
      for (const { result, error } of lines.map((line) => JSON.parse(line))) {
        if (error) throw new Error(error.message);
        yield result;
      }
    }
  } finally {
    await reader.cancel();
  }
}

/** @typedef {(name: string, label?: string) => number} Metrics Sums the matching samples. */

/** @returns {Promise<Metrics>} */
export async function metrics() {
  const text = await (await request("metrics")).text();
  const samples = [...text.matchAll(/^(\w+)(\{.*\}|) (\S+)$/gm)];
  return (name, label = "") =>
    samples
      .filter((sample) => sample[1] === name && sample[2].includes(label))
      .reduce((sum, sample) => sum + Number(sample[3]), 0);
}

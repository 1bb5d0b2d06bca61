// Reads the few fields that the tables need from objects that kube-apiserver stored as protobuf.

import { toText } from "./bytes.js";

/**
 * @typedef {import("./bytes.js").Bytes} Bytes
 * @typedef {{[field: number]: [name: string, shape?: Shape | "time"]}} Shape
 */

export const MAGIC = "k8s\0";

/** @type {Shape} */
const OBJECT = {
  1: ["metadata", { 8: ["creationTimestamp", "time"], 9: ["deletionTimestamp", "time"] }],
};

/** @type {Record<string, Shape>} */
const KINDS = {
  Pod: { 2: ["spec", { 10: ["nodeName"] }], 3: ["status", { 1: ["phase"], 6: ["podIP"] }] },
  Event: {
    2: ["involvedObject", { 1: ["kind"], 2: ["namespace"], 3: ["name"] }],
    3: ["reason"],
    4: ["message"],
    7: ["lastTimestamp", "time"],
    8: ["count"],
    9: ["type"],
  },
};

/** Throws if the value is malformed. @param {Bytes} value */
export function decodeProtobuf(value) {
  const envelope = value.slice(MAGIC.length);
  const { kind } = decode(envelope, { 1: ["type", { 2: ["kind"] }] }).type;
  return { kind, ...decode(envelope, { 2: ["raw", { ...OBJECT, ...KINDS[kind] }] }).raw };
}

/** @type {(message: Bytes, shape: Shape | "time") => any} */
function decode(message, shape) {
  if (shape === "time") {
    const { seconds } = decode(message, { 1: ["seconds"] });
    return seconds && new Date(seconds * 1000).toISOString();
  }
  const known = [...fields(message)].filter(([field]) => shape[field]);
  const entries = known.map(([field, value]) => {
    const [name, inner] = shape[field];
    if (typeof value === "number") return [name, value];
    return [name, inner ? decode(value, inner) : toText(value)];
  });
  return Object.fromEntries(entries);
}

/** @type {(message: Bytes) => Generator<[number, number | Bytes]>} */
function* fields(message) {
  let at = 0;
  const varint = () => {
    for (let value = 0, weight = 1; at < message.length; weight *= 128) {
      const byte = message.charCodeAt(at++);
      value += (byte & 127) * weight;
      if (byte < 128) return value;
    }
    throw new Error("truncated protobuf");
  };
  while (at < message.length) {
    const [tag, value] = [varint(), varint()];
    if (tag % 8 === 0) yield [tag >> 3, value];
    else if (tag % 8 === 2) yield [tag >> 3, message.slice(at, (at += value))];
    else throw new Error("unexpected wire type");
  }
}

// Keys and values are bytes, not text. This module converts between the two.

/** @typedef {string} Bytes One character for each byte, as `atob` returns them. */

const UTF8 = new TextDecoder("utf-8", { fatal: true, ignoreBOM: true });

/** @type {(text: string) => Bytes} */
export const fromText = (text) =>
  Array.from(new TextEncoder().encode(text), (byte) => String.fromCharCode(byte)).join("");

/**
 * UTF-8 as it is; other bytes, controls and characters that reorder text as escapes.
 * @param {Bytes} bytes
 */
export function toText(bytes) {
  try {
    const text = UTF8.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0)));
    return text.replace(/(?![\n\t])[\p{Cc}\p{Bidi_Control}]/gu, (it) => escaped(fromText(it)));
  } catch {
    return escaped(bytes);
  }
}

/** @type {(bytes: Bytes) => string} */
const escaped = (bytes) =>
  bytes.replace(/[^ -~]/g, (byte) => `\\x${byte.charCodeAt(0).toString(16).padStart(2, "0")}`);

/**
 * The start of a key or value, cut between characters.
 * @param {Bytes} bytes
 */
export function preview(bytes, bytesMax = 200) {
  if (bytes.length <= bytesMax) return toText(bytes);
  return `${toText(bytes.slice(0, bytesMax).replace(/[\xc0-\xff][\x80-\xbf]*$/, ""))}…`;
}

/**
 * The first key after all keys with a prefix; a zero byte means "no end".
 * @param {Bytes} prefix
 * @returns {Bytes}
 */
export function prefixEnd(prefix) {
  const head = prefix.replace(/\xff+$/, "");
  if (!head) return "\0";
  return head.slice(0, -1) + String.fromCharCode(head.charCodeAt(head.length - 1) + 1);
}

/**
 * Parses JSON from the original bytes; `undefined` if they are not JSON.
 * @param {Bytes} bytes
 * @returns {any}
 */
export function parseJson(bytes) {
  try {
    return JSON.parse(UTF8.decode(Uint8Array.from(bytes, (byte) => byte.charCodeAt(0))), keepDigits);
  } catch {
    return undefined;
  }
}

/**
 * Keeps the digits of an integer that a `number` would round, in browsers that provide them.
 * @type {(name: string, value: unknown, context?: {source: string}) => unknown}
 */
const keepDigits = (_, value, context) =>
  context && Number.isInteger(value) && !Number.isSafeInteger(value)
    ? /** @type {any} */ (JSON).rawJSON(context.source)
    : value;

// Prints a Kubernetes object as YAML.

const DEPTH_MAX = 40;
/** Text that needs no quotes, and that YAML 1.1 does not read as a boolean or as null. */
const PLAIN = /^(?!(y|n|yes|no|on|off|true|false|null)$)[a-z/][\w./-]*$/i;

/** @type {(object: any) => string} */
export function toYaml({ apiVersion, kind, metadata, ...rest }) {
  return lines({ apiVersion, kind, metadata: { ...metadata, managedFields: undefined }, ...rest }, 0).join("\n");
}

/** @type {(value: unknown) => string} */
function inline(value) {
  if (typeof value === "string" && PLAIN.test(value)) return value;
  const escape = (/** @type {string} */ it) => `\\u${it.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return JSON.stringify(value).replace(/[\p{Cc}\p{Bidi_Control}]/gu, escape);
}

/** @type {(value: any, depth: number) => boolean} */
const isBlock = (value, depth) =>
  value instanceof Object && Object.values(value).some((it) => it !== undefined) && depth < DEPTH_MAX;

/** @type {(value: any, depth: number) => string[]} */
function lines(value, depth) {
  if (!isBlock(value, depth)) return [inline(value)];
  if (Array.isArray(value)) {
    return value.flatMap((item) => lines(item, depth + 1).map((line, at) => (at ? "  " : "- ") + line));
  }
  return Object.entries(value).flatMap(([name, item]) => {
    if (item === undefined) return [];
    if (!isBlock(item, depth + 1)) return [`${inline(name)}: ${inline(item)}`];
    return [`${inline(name)}:`, ...lines(item, depth + 1).map((line) => (Array.isArray(item) ? line : `  ${line}`))];
  });
}

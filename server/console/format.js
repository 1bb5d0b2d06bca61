// Numbers, times and JSON for people to read.

/** @type {(value: number | string) => string} */
export const number = (value) => Number(value).toLocaleString("en", { maximumFractionDigits: 1 });

/** Ids have 64 bits, more than a `number` holds. @type {(id: string) => string} */
export const hex = (id) => BigInt(id).toString(16);

/** @param {number} bytes */
export function size(bytes) {
  const power = Math.min(4, Math.floor(Math.log2(Math.max(1, bytes)) / 10));
  return `${number(bytes / 1024 ** power)} ${["B", "KiB", "MiB", "GiB", "TiB"][power]}`;
}

/** @param {string | undefined} time RFC 3339 */
export function age(time) {
  const seconds = Math.max(0, (Date.now() - Date.parse(time ?? "")) / 1000);
  if (Number.isNaN(seconds)) return "";
  for (const [unit, length] of Object.entries({ d: 86400, h: 3600, m: 60 })) {
    if (seconds >= 2 * length) return `${Math.floor(seconds / length)}${unit}`;
  }
  return `${Math.floor(seconds)}s`;
}

const INDENT_MAX = 40;

/**
 * Indents valid JSON token by token: parsing it would round large numbers and reorder fields.
 * @param {string} json
 */
export function indent(json) {
  let depth = 0;
  const line = () => `\n${"  ".repeat(Math.min(depth, INDENT_MAX))}`;
  return json.replace(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\}|\[\]|[{}[\],:]|\s+/g, (token) => {
    if (token === "{" || token === "[") depth += 1;
    if (token === "{" || token === "[" || token === ",") return token + line();
    if (token === "}" || token === "]") {
      depth -= 1;
      return line() + token;
    }
    return token === ":" ? ": " : token.trim();
  });
}

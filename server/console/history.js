// The History view: every version of one key, or all keys that changed between two times.

import { decode, request } from "./api.js";
import { fromText, parseJson, preview, toText } from "./bytes.js";
import { badge, box, element, muted, searchForm, table } from "./dom.js";
import { isSecret, readObject } from "./kubernetes.js";
import { address } from "./route.js";

/**
 * @typedef {import("./api.js").KeyValue & {time_ms: string, author?: string, is_deleted?: boolean, is_initial?: boolean}} Version
 */

const TIMEOUT_MS = 60_000;
const LINES_MAX = 40;
/** More of a path than a line shows. */
const PATH_CHARS_MAX = 256;
const IGNORED = /^metadata\.(managedFields|generation|annotations\.kubectl\.kubernetes\.io\/last-applied)/;

/** @param {import("./route.js").Visit} visit */
export function showHistory({ root, params, signal, repeat }) {
  const { of, prefix = "", since = of ? "1 day ago" : "10 minutes ago", until = "" } = params;
  const labels = { ...(of ? {} : { prefix: "Prefix" }), since: "Since", until: "Until" };
  const result = box("", muted("Reading the archive…"));
  root.append(searchForm(labels, { ...params, since }, "Show"), result);
  const query = { key: of ?? btoa(fromText(prefix)), is_prefix: !of, since, until };
  // Reading the archive is expensive, so the view does not refresh.
  repeat(2 ** 31 - 1, async () => {
    const limit = AbortSignal.any([signal, AbortSignal.timeout(TIMEOUT_MS)]);
    const response = await request("v3/engram/versions", query, limit).finally(() => result.replaceChildren());
    const { versions = [], notes = [], more } = await response.json();
    if (more) notes.push("There are more changes: choose a longer prefix or a shorter period.");
    const rows = listChanges(versions.map(decode), Boolean(of));
    result.append(
      ...notes.map((/** @type {string} */ note) => element("p", {}, muted(note))),
      table(["Time", "Key", "Change", of ? "Author" : "Authors", "Difference"], rows, "No changes found"),
    );
  });
}

/** @type {(versions: Version[], hasInitial: boolean) => import("./dom.js").Child[][]} */
function listChanges(versions, hasInitial) {
  const steps = versions.map((version, at) => {
    const before = versions[at - 1];
    return { version, before: before?.key === version.key && !before.is_deleted ? before : undefined };
  });
  return steps
    .filter(({ version }) => hasInitial || !version.is_initial)
    .reverse()
    .sort((one, other) => Number(other.version.time_ms) - Number(one.version.time_ms))
    .map(({ version, before }) => [
      new Date(Number(version.time_ms)).toISOString(),
      element("a", { href: address({ of: btoa(version.key) }) }, element("code", {}, preview(version.key))),
      nameChange(version, before),
      toText(fromText(version.author ?? "")),
      version.is_deleted || !(before || hasInitial) ? "" : showDifference(version, before),
    ]);
}

/** @type {(version: Version, before?: Version) => HTMLElement} */
function nameChange(version, before) {
  if (version.is_initial) return badge("existed", "muted");
  if (version.is_deleted) return badge("deleted", "bad");
  if (before && isTerminating(version) && !isTerminating(before)) return badge("deletion requested", "bad");
  return before ? badge("updated", "warn") : badge("created", "good");
}

/** @param {Version} version */
const isTerminating = (version) => readObject(version, (it) => Boolean(it.metadata.deletionTimestamp), () => false);

/** @type {(version: Version, before?: Version) => HTMLElement} */
function showDifference(version, before) {
  if (isSecret(version) || (before && isSecret(before))) return muted("(hidden)");
  const paths = new Map();
  const [old, now] = [before, version].map((it) => new Map(it ? toLines(it.value, paths) : []));
  const lines = [
    ...[...old].filter(([id]) => !now.has(id)).map(([, line]) => ["bad", `- ${line}`]),
    ...[...now].filter(([id]) => !old.has(id)).map(([, line]) => ["good", `+ ${line}`]),
  ];
  const shown = lines.slice(0, LINES_MAX).map(([tone, line]) => box(tone, preview(fromText(line))));
  return box("difference", ...shown, lines.length > LINES_MAX ? muted(`${lines.length - LINES_MAX} more lines`) : "");
}

/**
 * Returns an identity and a line for each field of a JSON value, or else for each line of its text.
 * `paths` numbers the paths, so that the fields below a long key do not each hold a copy of it.
 * @type {(value: string, paths: Map<string, number>) => [string, string][]}
 */
function toLines(value, paths) {
  /** @type {(value: unknown, path: string, id: number, depth: number) => [string, string][]} */
  function listFields(value, path, id, depth) {
    if (IGNORED.test(path)) return [];
    const fields = value instanceof Object && depth < 32 ? Object.entries(value) : [];
    if (!fields.length) return [[`${id}\n${JSON.stringify(value)}`, `${path}: ${JSON.stringify(value)}`]];
    return fields.flatMap(([name, field]) => {
      const inner = paths.get(`${id}.${name}`) ?? paths.size + 1;
      paths.set(`${id}.${name}`, inner);
      return listFields(field, (depth ? `${path}.${name}` : name).slice(0, PATH_CHARS_MAX), inner, depth + 1);
    });
  }
  const object = parseJson(value);
  if (object instanceof Object) return listFields(object, "", 0, 0);
  return toText(value).split("\n").map((line) => [line, line]);
}

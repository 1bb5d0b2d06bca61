// The tree of key prefixes, which is open along the selected prefix.

import { range, under } from "./api.js";
import { fromText, prefixEnd, toText } from "./bytes.js";
import { box, element, muted } from "./dom.js";
import { number } from "./format.js";
import { address } from "./route.js";

/** @typedef {import("./bytes.js").Bytes} Bytes */

const READS_MAX = 100;
const BATCH_KEYS = 200;
const DEPTH_MAX = 8;

/** @type {(selected: Bytes) => Promise<HTMLElement[]>} */
export const readTree = async (selected) => [link("", "All keys", selected), await branch("", selected, 1)];

/** @type {(prefix: Bytes, text: string, selected: Bytes, count?: number) => HTMLElement} */
function link(prefix, text, selected, count) {
  const href = address({ prefix: toText(prefix), from: "", filter: "" });
  const properties = { href, title: text, ariaCurrent: prefix === selected ? "page" : null };
  return element("a", properties, box("", text), muted(count ? number(count) : ""));
}

/** @type {(prefix: Bytes, selected: Bytes, depth: number) => Promise<HTMLElement>} */
async function branch(prefix, selected, depth) {
  const { folders, isComplete } = await readFolders(prefix).catch((error) => {
    // The user may still be allowed to read below the selected prefix.
    if (!/permission denied/.test(error.message)) throw error;
    return { folders: new Map(), isComplete: true };
  });
  const open = depth < DEPTH_MAX ? folderOf(selected, prefix) : undefined;
  if (open && !folders.has(open)) folders.set(open, 0);
  const node = box("branch");
  for (const [folder, count] of folders) {
    const text = `${folder === open ? "▾" : "▸"} ${toText(folder.slice(prefix.length))}`;
    // The address of a page can hold only prefixes that are text.
    if (fromText(toText(folder)) === folder) node.append(link(folder, text, selected, count));
    if (folder === open) node.append(await branch(folder, selected, depth + 1));
  }
  if (!isComplete) node.append(muted("Enter a prefix to see more."));
  return node;
}

/** Returns the key up to the slash after its next segment. @type {(key: Bytes, prefix: Bytes) => Bytes | undefined} */
function folderOf(key, prefix) {
  const slash = key.indexOf("/", prefix.length + 1);
  return slash < 0 ? undefined : key.slice(0, slash + 1);
}

/**
 * Counts the keys of each folder. A folder that fills a batch is skipped with one more read.
 * @type {(prefix: Bytes) => Promise<{folders: Map<Bytes, number>, isComplete: boolean}>}
 */
async function readFolders(prefix) {
  const folders = new Map();
  /** @type {(folder: Bytes | undefined, keys: number) => unknown} */
  const add = (folder, keys) => folder && folders.set(folder, (folders.get(folder) ?? 0) + keys);
  const options = { limit: BATCH_KEYS, keys_only: true };
  let batch = await range({ ...under(prefix), ...options });
  const { revision } = batch;
  for (let reads = 0; reads < READS_MAX && folders.size < BATCH_KEYS; reads += 1) {
    for (const { key } of batch.kvs) add(folderOf(key, prefix), 1);
    if (!batch.more) return { folders, isComplete: true };
    const [{ key }, rest] = [batch.kvs[batch.kvs.length - 1], batch.count - batch.kvs.length];
    const last = folderOf(key, prefix);
    batch = await range({ ...under(prefix, last ? prefixEnd(last) : `${key}\0`), ...options, revision });
    add(last, rest - batch.count);
  }
  return { folders, isComplete: false };
}

// One page of the keys under a prefix. The API has no filter, so key names are searched here.

import { range, under } from "./api.js";
import { toText } from "./bytes.js";
import { box, linkButton, muted } from "./dom.js";
import { number } from "./format.js";

/**
 * @typedef {import("./route.js").Params} Params
 * @typedef {object} KeyPage
 * @property {import("./api.js").KeyValue[]} kvs Without values.
 * @property {number} searched Keys that were compared with the filter.
 * @property {number} remaining Keys after those.
 * @property {import("./bytes.js").Bytes} next Where the next page starts.
 */

const PAGE_KEYS = 50;
const BATCH_KEYS = 2000;
const SEARCHED_KEYS_MAX = 20_000;

/** A search costs the member more than a page, so it is repeated less often. */
export const refreshMs = (/** @type {Params} */ params) => (params.filter ? 15_000 : 3000);

/** @type {(prefix: import("./bytes.js").Bytes, params: Params) => Promise<KeyPage>} */
export async function readPage(prefix, { filter = "", from = "" }) {
  /** @type {KeyPage} */
  const page = { kvs: [], searched: 0, remaining: 0, next: atob(from) };
  const limit = filter ? BATCH_KEYS : PAGE_KEYS;
  do {
    const batch = await range({ ...under(prefix, page.next), limit, keys_only: true });
    page.remaining = batch.count;
    for (const kv of batch.kvs) {
      page.searched += 1;
      page.remaining -= 1;
      page.next = `${kv.key}\0`;
      if (toText(kv.key).toLowerCase().includes(filter.toLowerCase())) page.kvs.push(kv);
      if (page.kvs.length === PAGE_KEYS) return page;
    }
  } while (page.remaining && page.searched < SEARCHED_KEYS_MAX);
  return page;
}

/** @type {(page: KeyPage, params: Params) => HTMLElement} */
export function pager({ kvs, searched, remaining, next }, { filter, from }) {
  const found = filter ? `${kvs.length} found among ${number(searched)}` : `${kvs.length} shown`;
  const rest = `, ${number(remaining)} ${filter ? "not searched yet" : "more"}`;
  return box(
    "bar",
    muted(remaining ? found + rest : found),
    from ? linkButton("First page", { from: "" }) : "",
    remaining ? linkButton("Next page", { from: btoa(next) }) : "",
  );
}

// The view of keys. A value is read only when its key is opened.

import { fromText } from "./bytes.js";
import { box, keyLink, searchForm, table, update } from "./dom.js";
import { pager, readPage, refreshMs } from "./paging.js";

const HEADINGS = ["Key", "Version", "Created at revision", "Modified at revision"];

/** @param {import("./route.js").Visit} visit */
export function showKeys({ root, params, repeat }) {
  const content = box("");
  root.append(searchForm({ prefix: "Prefix", filter: "Key contains" }, params, "Search"), content);
  repeat(refreshMs(params), async () => {
    const page = await readPage(fromText(params.prefix ?? ""), params);
    const rows = page.kvs.map((kv) => [
      keyLink(kv.key),
      kv.version,
      kv.create_revision,
      kv.mod_revision,
    ]);
    update(content, pager(page, params), table(HEADINGS, rows, "No keys found."));
  });
}

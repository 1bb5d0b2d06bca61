// The view of keys. A value is read only when its key is opened.

import { fromText } from "./bytes.js";
import { box, element, keyLink, searchForm, table, update } from "./dom.js";
import { pager, readPage, refreshMs } from "./paging.js";
import { readTree } from "./tree.js";

const HEADINGS = ["Key", "Version", "Created at revision", "Modified at revision"];

/** @param {import("./route.js").Visit} visit */
export function showKeys({ root, params, repeat }) {
  const content = box("");
  const tree = element("nav", { className: "card resources", ariaLabel: "Tree of keys" });
  const form = searchForm({ prefix: "Prefix", filter: "Key contains" }, params, "Search");
  root.append(box("split", tree, box("", form, content)));
  repeat(30_000, async () => update(tree, ...(await readTree(fromText(params.prefix ?? "")))));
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

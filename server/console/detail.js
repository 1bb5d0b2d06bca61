// The panel that shows one key at one revision, over any view.

import { range } from "./api.js";
import { parseJson, preview, toText } from "./bytes.js";
import { box, element, linkButton, muted, tabs } from "./dom.js";
import { hex, indent, size } from "./format.js";
import { isSecret, registry } from "./kubernetes.js";
import { address } from "./route.js";
import { summarize } from "./summary.js";
import { toYaml } from "./yaml.js";

/** @typedef {import("./api.js").KeyValue} KeyValue */

/** @type {(dialog: HTMLDialogElement, params: import("./route.js").Params) => Promise<void>} */
export async function showDetail(dialog, params) {
  const { key, revision } = params;
  dialog.replaceChildren();
  if (!key) return dialog.close();
  const [title, content, close] = [element("code"), box(""), linkButton("Close", {})];
  dialog.append(box("bar", element("h2", {}, title), close), content);
  dialog.oncancel = () => location.assign(address());
  if (!dialog.open) dialog.showModal();
  close.focus();
  try {
    title.append(preview(atob(key), 4096));
    const [kv] = (await range({ key, revision })).kvs;
    if (!kv) throw new Error("This key does not exist.");
    const before = String(BigInt(kv.mod_revision) - 1n);
    const versions = box(
      "bar",
      muted(`Version ${kv.version}`),
      kv.version === "1" ? "" : linkButton("Previous version", { key, revision: before }),
      revision ? linkButton("Latest version", { key }) : "",
      element("a", { className: "button", href: `#history?${new URLSearchParams({ of: key })}` }, "All changes"),
    );
    content.append(facts(kv), versions);
    const object = parseJson(kv.value);
    if (isSecret(kv)) content.append(hiddenValue(kv));
    else if (!object?.kind || !object.metadata?.name) content.append(value(kv));
    else await showObject(content, kv, object, params);
  } catch (error) {
    content.append(box("banner", /** @type {Error} */ (error).message));
  }
}

/** @type {(content: Element, kv: KeyValue, object: any, params: import("./route.js").Params) => Promise<void>} */
async function showObject(content, kv, object, params) {
  const { key, revision = "", tab = "Status" } = params;
  const names = ["Status", "YAML", "Stored value"];
  content.append(tabs("Forms", names.map((it) => [it, address({ key, revision, tab: it }), it === tab])));
  if (tab === "Status") content.append(await summarize(object, registry(params)));
  else content.append(tab === "YAML" ? element("pre", {}, toYaml(object)) : value(kv));
}

/** @param {KeyValue} kv */
function facts(kv) {
  const pairs = Object.entries({
    Size: size(kv.value.length),
    "Created at revision": kv.create_revision,
    "Modified at revision": kv.mod_revision,
    Lease: kv.lease ? hex(kv.lease) : "none",
  }).map(([name, text]) => box("", element("dt", {}, name), element("dd", {}, text)));
  return element("dl", {}, ...pairs);
}

/** @param {KeyValue} kv */
function value(kv) {
  const text = toText(kv.value);
  return element("pre", {}, parseJson(kv.value) instanceof Object ? indent(text) : text);
}

/** The whole value is hidden: annotations can repeat a Secret's data. @param {KeyValue} kv */
function hiddenValue(kv) {
  const reveal = element("button", {}, "Show the secret");
  const cover = box("card empty", element("p", {}, muted("This value is hidden.")), reveal);
  reveal.onclick = () => cover.replaceWith(value(kv));
  return cover;
}

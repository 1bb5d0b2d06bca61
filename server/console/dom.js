// The elements that views are built from. Strings become text nodes; nothing is parsed as HTML.

import { preview } from "./bytes.js";
import { address } from "./route.js";

/**
 * @typedef {Node | string} Child
 * @typedef {"good" | "warn" | "bad" | "muted"} Tone
 */

/**
 * @template {keyof HTMLElementTagNameMap} Tag
 * @param {Tag} tag
 * @param {Partial<HTMLElementTagNameMap[Tag]>} properties
 * @param {Child[]} children
 * @returns {HTMLElementTagNameMap[Tag]}
 */
export function element(tag, properties = {}, ...children) {
  const node = Object.assign(document.createElement(tag), properties);
  node.append(...children);
  return node;
}

/** @type {(className: string, ...children: Child[]) => HTMLElement} */
export const box = (className, ...children) => element("div", { className }, ...children);

/** @type {(text: string) => HTMLElement} */
export const muted = (text) => element("span", { className: "muted" }, text);

/** @type {(text: string, tone: Tone) => HTMLElement} */
export const badge = (text, tone) => element("span", { className: `badge ${tone}` }, text);

/** @type {(title: string, value: Child, below: Child) => HTMLElement} */
export const tile = (title, value, below) =>
  box("card tile", muted(title), element("strong", {}, value), below);

/** @type {(text: string, changes: import("./route.js").Params) => HTMLElement} */
export const linkButton = (text, changes) =>
  element("a", { className: "button", href: address(changes) }, text);

/** @type {(key: import("./bytes.js").Bytes, text?: string, revision?: string) => HTMLElement} */
export const keyLink = (key, text = preview(key), revision = "") =>
  element("a", { href: address({ key: btoa(key), revision }) }, element("code", {}, text));

/** @type {(label: string, links: [text: string, href: string, isCurrent: boolean][]) => HTMLElement} */
export function tabs(label, links) {
  const items = links.map(([text, href, isCurrent]) =>
    element("a", { href, ariaCurrent: isCurrent ? "page" : null }, text),
  );
  return element("nav", { className: "tabs", ariaLabel: label }, ...items);
}

/** @type {(headings: string[], rows: Child[][], whenEmpty: string) => HTMLElement} */
export function table(headings, rows, whenEmpty) {
  if (!rows.length) return element("p", { className: "card empty muted" }, whenEmpty);
  /** @type {(tag: "th" | "td", cells: Child[]) => HTMLElement} */
  const row = (tag, cells) => element("tr", {}, ...cells.map((cell) => element(tag, {}, cell)));
  const head = element("thead", {}, row("th", headings));
  const body = element("tbody", {}, ...rows.map((cells) => row("td", cells)));
  return element("div", { className: "card table", tabIndex: 0 }, element("table", {}, head, body));
}

/**
 * A form that writes its fields into the address.
 * @param {Record<string, string>} labels by the name of the parameter
 * @param {import("./route.js").Params} params
 * @param {string} verb
 */
export function searchForm(labels, params, verb) {
  const inputs = Object.keys(labels).map((name) =>
    element("input", { name, value: params[name] ?? "", spellcheck: false }),
  );
  const fields = inputs.map((input) => element("label", {}, labels[input.name], input));
  const form = element("form", {}, ...fields, element("button", {}, verb));
  form.onsubmit = (event) => {
    event.preventDefault();
    const values = Object.fromEntries(inputs.map((input) => [input.name, input.value]));
    location.hash = address({ ...values, from: "" });
  };
  return form;
}

/**
 * Replaces only the nodes that differ, so that focus, selection and scrolling survive a refresh.
 * @param {Element} parent
 * @param {Node[]} children without event handlers
 */
export function update(parent, ...children) {
  children.forEach((child, at) => {
    const old = parent.childNodes[at];
    if (!old) parent.append(child);
    else if (!old.cloneNode().isEqualNode(child.cloneNode())) old.replaceWith(child);
    else if (old instanceof Element) update(old, ...child.childNodes);
  });
  while (parent.childNodes.length > children.length) parent.lastChild?.remove();
}

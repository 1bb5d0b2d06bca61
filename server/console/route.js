// The state of the page is in its address: `#view?name=value`. Any view can be bookmarked.

/** @typedef {Record<string, string>} Params */

/**
 * What a view is given when it opens.
 * @typedef {object} Visit
 * @property {HTMLElement} root
 * @property {Params} params
 * @property {AbortSignal} signal Aborted when the user leaves the view.
 * @property {(pauseMs: number, task: (recovered: () => void) => Promise<void>) => void} repeat
 *   Runs a task again and again. Its error is shown until it succeeds or calls `recovered`.
 */

/** @returns {{view: string, params: Params}} */
export function currentRoute() {
  const [view, query] = location.hash.slice(1).split("?");
  return { view, params: Object.fromEntries(new URLSearchParams(query)) };
}

/**
 * The address of the current view with some parameters changed, and no key open unless named.
 * @param {Params} changes An empty value removes its parameter.
 */
export function address(changes = {}) {
  const { view, params } = currentRoute();
  const all = Object.entries({ ...params, key: "", revision: "", tab: "", ...changes });
  const query = String(new URLSearchParams(all.filter(([, value]) => value)));
  return `#${view}${query && "?"}${query}`;
}

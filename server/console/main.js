// Opens the view that the address names, shows its errors, and asks for a password when needed.

import { needsSignIn, signIn, signOut, userName } from "./api.js";
import { showDetail } from "./detail.js";
import { box, element, muted, update } from "./dom.js";
import { showEvents } from "./events.js";
import { showHistory } from "./history.js";
import { showKeys } from "./keys.js";
import { showLoad } from "./load.js";
import { showObjects } from "./objects.js";
import { showOverview } from "./overview.js";
import { address, currentRoute } from "./route.js";
import { showWatches } from "./watches.js";

const VIEWS = [
  { name: "overview", title: "Overview", show: showOverview },
  { name: "load", title: "Load", show: showLoad },
  { name: "keys", title: "Keys", show: showKeys },
  { name: "watches", title: "Watches", show: showWatches },
  { name: "objects", title: "Objects", show: showObjects },
  { name: "events", title: "Events", show: showEvents },
  { name: "history", title: "History", show: showHistory },
];

/** @param {string} id */
const part = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const dialog = /** @type {HTMLDialogElement} */ (part("detail"));

let visit = new AbortController();
let openAddress = "";
/** @type {Map<unknown, string>} The current error of each task. */
const errors = new Map();

function navigate() {
  if (address() !== openAddress) openView();
  showDetail(dialog, currentRoute().params);
}

function openView() {
  const { view: name, params } = currentRoute();
  const view = VIEWS.find((it) => it.name === name) ?? VIEWS[0];
  const links = VIEWS.map((it) =>
    element("a", { href: `#${it.name}`, ariaCurrent: it === view ? "page" : null }, it.title),
  );
  update(part("views"), ...links);
  const focused = document.activeElement?.getAttribute("name");
  const root = startPage(view.title);
  const { signal } = visit;
  openAddress = address();
  view.show({ root, params, signal, repeat: (pauseMs, task) => repeat(signal, pauseMs, task) });
  [...root.querySelectorAll("input")].find((input) => input.name === focused)?.focus();
}

/** Ends the open view and returns an empty page. @param {string} title */
function startPage(title) {
  visit.abort();
  visit = new AbortController();
  openAddress = "";
  errors.clear();
  part("error").textContent = "";
  document.title = `${title} · Engram`;
  const user = userName();
  const leave = element("button", { onclick: askForPassword }, "Sign out");
  part("session").replaceChildren(...(user ? [user, leave] : [location.host]));
  const root = box("", element("h1", {}, title));
  part("view").replaceChildren(root);
  return root;
}

/**
 * @param {AbortSignal} signal
 * @param {number} pauseMs
 * @param {(recovered: () => void) => Promise<void>} task
 */
async function repeat(signal, pauseMs, task) {
  /** @param {Error} [error] */
  const report = (error) => {
    if (signal.aborted) return;
    if (error && needsSignIn(error)) return askForPassword();
    if (error) errors.set(task, error.message);
    else errors.delete(task);
    update(part("error"), ...[...new Set(errors.values())].map((text) => box("", text)));
  };
  while (!signal.aborted) {
    await task(report).then(() => report(), report);
    await new Promise((resolve) => setTimeout(resolve, pauseMs));
    // A hidden tab gets no frames, so it stops polling the member.
    await new Promise(requestAnimationFrame);
  }
}

function askForPassword() {
  signOut();
  showDetail(dialog, {});
  const name = element("input", { autocomplete: "username", required: true });
  const password = element("input", { type: "password", autocomplete: "current-password" });
  const fields = [element("label", {}, "User", name), element("label", {}, "Password", password)];
  const form = element("form", {}, ...fields, element("button", {}, "Sign in"));
  form.onsubmit = (event) => {
    event.preventDefault();
    signIn(name.value, password.value).then(navigate, (error) => {
      part("error").textContent = error.message;
    });
  };
  const why = muted("This store requires a user. You will see what that user's roles may read.");
  startPage("Sign in").append(element("p", {}, why), form);
  name.focus();
}

addEventListener("hashchange", navigate);
navigate();

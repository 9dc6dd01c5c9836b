// Live updates. Pages are rendered by the server. After each change this script loads the page again and replaces what differs, so
// nothing is rendered twice. It sends the event `refreshed` afterwards, and other scripts ask for a refresh with the event `changed`.
//
// A page that the node no longer confirms is stale: it shows a notice that says why, and loses its green.

const main = document.querySelector("main");
const language = document.documentElement.lang;
const texts = document.body.dataset;
const stale = document.querySelector("#stale");
/** Whether the page updates by itself. Others, such as a confirmation, must keep what the visitor has opened. */
const isLive = Boolean(main.dataset.watch || main.dataset.every);
let isLoggedOut = false;

function markStale(reason) {
  // A screen reader would repeat the notice each time that its text is set.
  if (stale.textContent !== reason) stale.textContent = reason;
  stale.hidden = false;
}

/** Shows times in the time zone of the visitor, and the address that the visitor has used. A proxy may have told the node another one. */
function localize(root) {
  for (const element of root.querySelectorAll("[data-host]")) element.textContent = location.host;
  if (!root.querySelector("time")) return;
  const time = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
  const forms = [time, { year: "numeric", month: "short", day: "numeric", ...time }];
  const [today, earlier] = forms.map((form) => new Intl.DateTimeFormat(language, form));
  for (const element of root.querySelectorAll("time")) {
    const at = new Date(element.dateTime);
    element.textContent = (at.toDateString() === new Date().toDateString() ? today : earlier).format(at);
    element.title = element.dateTime;
  }
}

/** The column and the direction that the visitor has chosen, by the name in `data-sortable`. */
const orders = new Map();
const collator = new Intl.Collator(language, { numeric: true });

/** Compares two cells as times, as numbers, or as texts with numbers in them. */
function compareCells(...cells) {
  const [a, b] = cells.map((cell) => cell?.querySelector("time")?.dateTime ?? cell?.textContent.trim().replace(/(?<=\d),(?=\d{3})/g, "") ?? "");
  return a - b || collator.compare(a, b);
}

/** Sorts a table that has all its rows, and gives its columns their buttons. The server sorts the tables that have pages. */
function sortTable(table) {
  const { column, isDescending } = orders.get(table.dataset.sortable) ?? {};
  for (const head of table.tHead.querySelectorAll("th:not(.controls)")) {
    if (!head.firstElementChild) head.replaceChildren(Object.assign(document.createElement("button"), { type: "button", className: "sort", textContent: head.textContent }));
    head.setAttribute("aria-sort", head.cellIndex !== column ? "none" : isDescending ? "descending" : "ascending");
  }
  if (column === undefined) return;
  const [body] = table.tBodies;
  body.append(...[...body.rows].sort((a, b) => compareCells(a.cells[column], b.cells[column]) * (isDescending ? -1 : 1)));
}

document.addEventListener("click", ({ target }) => {
  if (!target.matches("button.sort")) return;
  const [head, table] = [target.closest("th"), target.closest("table")];
  orders.set(table.dataset.sortable, { column: head.cellIndex, isDescending: head.getAttribute("aria-sort") === "ascending" });
  sortTable(table);
});

/** Prepares the tables of a page for updates and for small screens, where each cell is shown with the name of its column. */
function prepareTables(root) {
  root.querySelectorAll("[data-sortable]").forEach(sortTable);
  for (const table of root.querySelectorAll("table:not(.plain):has(> thead:not(.unseen))")) {
    const names = [...table.tHead.rows[0].cells].map((cell) => cell.textContent);
    for (const cell of table.querySelectorAll("tbody td:not([colspan], .select, .controls)")) cell.dataset.label = names[cell.cellIndex];
  }
  // Space between rows would hide which row is where.
  for (const rows of root.querySelectorAll("tbody")) {
    [...rows.childNodes].filter((node) => node.nodeType === Node.TEXT_NODE).forEach((node) => node.remove());
  }
}

/** After Back, a browser restores fields by their position, although the page may have other rows and values by then. */
function preventRestore(root) {
  for (const form of root.forms) form.setAttribute("autocomplete", "off");
}

/** Makes `old` equal to `next`. Elements stay, with their focus, their selection and what the visitor entered. */
function update(old, next) {
  if (old.nodeName !== next.nodeName) return old.replaceWith(next);
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  // An output has what the visitor's last request gave, and an open dialog or an edited form what the visitor is entering.
  if (old.nodeType !== Node.ELEMENT_NODE || old.matches("[data-keep], [data-edited], output, dialog[open]")) return;
  const names = new Set([...old.getAttributeNames(), ...next.getAttributeNames()]);
  for (const name of names) {
    if (name === "open") continue;
    if (!next.hasAttribute(name)) old.removeAttribute(name);
    else if (old.getAttribute(name) !== next.getAttribute(name)) old.setAttribute(name, next.getAttribute(name));
  }
  const wanted = new Set([...next.children].map((child) => child.dataset.key));
  const known = new Map();
  for (const child of [...old.children].filter((child) => child.dataset.key !== undefined)) {
    if (wanted.has(child.dataset.key)) known.set(child.dataset.key, child);
    else child.remove();
  }
  let place = old.firstChild;
  for (const child of [...next.childNodes]) {
    const key = child.dataset?.key;
    const same = key === undefined ? place : known.get(key);
    if (!same || same.dataset?.key !== key) {
      old.insertBefore(child, place);
      continue;
    }
    if (same === place) place = place.nextSibling;
    else old.insertBefore(same, place);
    update(same, child);
  }
  while (place) {
    const rest = place;
    place = place.nextSibling;
    rest.remove();
  }
}

const PAUSE = 1000; // milliseconds between two refreshes
const LOAD_TIMEOUT = 30_000;
let last = 0;
let waiting;
let took = 0; // milliseconds of the last refresh

/** Loads the page again soon, once for many changes. */
function refresh() {
  waiting ??= setTimeout(load, Math.max(0, last + PAUSE - Date.now()));
}

async function load() {
  // The login form has replaced the page, and says why the logout failed.
  if (!main.isConnected) return;
  const begin = Date.now();
  try {
    const response = await fetch(location.href, { signal: AbortSignal.timeout(LOAD_TIMEOUT) });
    // Neither an error page nor the login form may replace the editor, which may have a draft.
    const mayLeave = !main.querySelector("#config");
    if (!response.ok && !(response.status === 404 && mayLeave)) throw new Error(`status ${response.status}`);
    if (response.redirected && !mayLeave) return markStale(texts.loggedOut);
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    if (response.redirected || page.body.matches(".login")) return location.reload();
    localize(page);
    prepareTables(page);
    preventRestore(page);
    update(main, page.querySelector("main"));
    stale.hidden = true;
    isLoggedOut = false;
    document.dispatchEvent(new Event("refreshed"));
    if ("again" in main.dataset) setTimeout(refresh, PAUSE);
  } catch {
    // The next check of the session tries again, or finds a better reason.
    if (stale.hidden) markStale(texts.notUpdated);
    took = 0;
  } finally {
    // A page that costs the nodes much is loaded less often. One slow answer, as when a node dies, does not count.
    last = Date.now() + 9 * Math.min(took, Date.now() - begin);
    took = Date.now() - begin;
    waiting = undefined;
  }
}

/** The events of the watch, each as its name and its JSON. EventSource cannot send the header of `session.js`. */
async function* watchEvents(signal) {
  const response = await fetch(`${main.dataset.watchUrl}?lastRevision=now&${new URLSearchParams(main.dataset.watch)}`, { signal, cache: "no-store" });
  if (!response.ok) return;
  const reader = response.body.pipeThrough(new TextDecoderStream()).getReader();
  let unfinished = "";
  for (let chunk = await reader.read(); !chunk.done; chunk = await reader.read()) {
    const messages = (unfinished + chunk.value).split("\n\n");
    unfinished = messages.pop();
    for (const message of messages) {
      const field = (name) => message.split("\n").find((line) => line.startsWith(name))?.slice(name.length).trim();
      if (field("event:")) yield [field("event:"), JSON.parse(field("data:"))];
    }
  }
}

/** Whether the change of a service may alter this page. */
function altersPage(event) {
  const isShown = () => main.querySelector(`[data-key="${CSS.escape(`${event.namespace}@@${event.group}@@${event.service}`)}"]`);
  const { onlyShown, ip } = main.dataset;
  const isAbout = () => [...(event.instances ?? []), ...(event.removed ?? [])].some((instance) => instance.ip === ip);
  return event.replace || !event.instances || (ip === undefined || isAbout()) && (onlyShown === undefined || isShown());
}

let watch;
let retry;

/** Follows changes while the page is visible. A browser allows only a few connections to a node, for all of its tabs. */
async function follow() {
  watch?.abort();
  clearTimeout(retry);
  if (document.hidden) return;
  watch = new AbortController();
  const { signal } = watch;
  let revisions = 0;
  try {
    for await (const [name, event] of watchEvents(signal)) {
      // The node would send all services now. The page has what is needed.
      if (name === "reset") return void follow();
      // The watch begins. What changed since the page was rendered is only in a new page.
      if (name === "revision" && ++revisions === 1) refresh();
      if ((name === "service" || name === "deleted") && altersPage(event)) refresh();
    }
  } catch {
    // A broken watch is opened again, like one that has ended.
  }
  if (signal.aborted) return;
  refresh();
  retry = setTimeout(follow, 5 * PAUSE);
}

const CHECK_INTERVAL = 3000;
const CHECK_TIMEOUT = 5000;
let isChecking = false;

/** Asks whether the node answers and the login lasts. A frozen node keeps its connections open, so only a timeout reveals it. */
async function checkSession() {
  if (isChecking || document.hidden || !main.isConnected) return;
  isChecking = true;
  const answer = fetch(texts.sessionUrl, { signal: AbortSignal.timeout(CHECK_TIMEOUT) });
  const status = await answer.then((response) => response.status, () => undefined);
  isChecking = false;
  isLoggedOut = status === 403;

  if (isLoggedOut) {
    markStale(texts.loggedOut);
    // This leads to the login form.
    if (isLive) refresh();
  } else if (status !== 204) {
    markStale(texts.offline);
  } else if (!isLive) {
    stale.hidden = true;
  } else if (!stale.hidden) {
    // Only a new page ends the notice. The connection of the watch may have died without a word.
    markStale(texts.notUpdated);
    if (main.dataset.watch) follow();
    refresh();
  }
}

document.addEventListener("changed", load);
// The node records each rejection. So after the end of a login the page asks only when the visitor comes back, perhaps with a new one.
setInterval(() => isLoggedOut || checkSession(), CHECK_INTERVAL);
document.addEventListener("visibilitychange", checkSession);
window.addEventListener("focus", checkSession);

localize(document);
prepareTables(document);
preventRestore(document);
// On a phone not all links have room.
if (matchMedia("(max-width: 40rem)").matches) document.querySelector(".sections [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
if (main.dataset.watch) {
  document.addEventListener("visibilitychange", follow);
  follow();
}
if (main.dataset.every) setInterval(() => document.hidden || isLoggedOut || refresh(), main.dataset.every * PAUSE);

// Live updates and changes. Pages are rendered by the server. After each change this script loads the page again and replaces what
// differs, so nothing is rendered twice. Changes are requests to the public API.

const main = document.querySelector("main");
const texts = document.body.dataset;
const language = document.documentElement.lang;
const offline = document.querySelector("#offline");
const JSON_BODY = { "content-type": "application/json" };

/** Shows times in the time zone of the visitor. */
function localize(root) {
  const time = { hour: "2-digit", minute: "2-digit", second: "2-digit", hourCycle: "h23" };
  const forms = [time, { year: "numeric", month: "short", day: "numeric", ...time }];
  const [today, earlier] = forms.map((form) => new Intl.DateTimeFormat(language, form));
  for (const element of root.querySelectorAll("time")) {
    const at = new Date(element.dateTime);
    element.textContent = (at.toDateString() === new Date().toDateString() ? today : earlier).format(at);
    element.title = element.dateTime;
  }
}

/** Space between rows would hide which row is where. */
function withoutSpace(root) {
  for (const rows of root.querySelectorAll("tbody")) {
    [...rows.childNodes].filter((node) => node.nodeType === Node.TEXT_NODE).forEach((node) => node.remove());
  }
}

/** Makes `old` equal to `next`. Elements stay, with their focus, their selection and what the visitor entered. */
function update(old, next) {
  if (old.nodeName !== next.nodeName) return old.replaceWith(next);
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  // An output has what the visitor's last request gave.
  if (old.nodeType !== Node.ELEMENT_NODE || "keep" in old.dataset || old.nodeName === "OUTPUT") return;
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
let last = 0;
let waiting;
let took = 0; // milliseconds of the last refresh

/** Loads the page again soon, once for many changes. */
function refresh() {
  waiting ??= setTimeout(load, Math.max(0, last + PAUSE - Date.now()));
}

async function load() {
  const begin = Date.now();
  try {
    const response = await fetch(location.href);
    if (response.redirected) return location.reload(); // to the login
    if (!response.ok && response.status !== 404) return;
    offline.hidden = true;
    const page = new DOMParser().parseFromString(await response.text(), "text/html");
    localize(page);
    withoutSpace(page);
    update(main, page.querySelector("main"));
    document.dispatchEvent(new Event("refreshed"));
    if ("again" in main.dataset) setTimeout(refresh, PAUSE);
  } catch {
    // The next event or the next connection refreshes the page.
    offline.hidden = false;
  } finally {
    // A page that costs the nodes much is loaded less often. One slow answer, as when a node dies, does not count.
    last = Date.now() + 9 * Math.min(took, Date.now() - begin);
    took = Date.now() - begin;
    waiting = undefined;
  }
}

let source;
let retry;

/** Follows changes while the page is visible. A browser allows only a few connections to a node, for all of its tabs. */
function follow() {
  source?.close();
  clearTimeout(retry);
  if (document.hidden) return;
  const watch = new EventSource(`/roster/v1/watch?${main.dataset.watch}&revision=now`);
  source = watch;
  const changed = ({ data }) => {
    const event = JSON.parse(data);
    const isShown = () => main.querySelector(`[data-key="${CSS.escape(`${event.namespace}@@${event.group}@@${event.service}`)}"]`);
    const { onlyShown, ip } = main.dataset;
    const isAbout = () => [...(event.hosts ?? []), ...(event.removed ?? [])].some((host) => host.ip === ip);
    if (event.replace || !event.hosts || (ip === undefined || isAbout()) && (onlyShown === undefined || isShown())) refresh();
  };
  watch.addEventListener("service", changed);
  watch.addEventListener("gone", changed);
  // The watch begins. What changed since the page was rendered is only in a new page.
  watch.addEventListener("revision", refresh, { once: true });
  // The node would send all services now. The page has what is needed.
  watch.addEventListener("reset", follow);
  watch.addEventListener("error", () => {
    watch.close();
    refresh();
    if (watch === source) retry = setTimeout(follow, 5 * PAUSE);
  });
}

/** What the API answered, in a few words. */
function result(answer) {
  if (answer.drained && answer.warning) return `${texts.done} · ${answer.warning}`;
  if (answer.drained && answer.unseenOrigins?.length) return `${texts.done} · ${texts.unseen} ${answer.unseenOrigins.join(", ")}`;
  if (answer.drained !== false || !("waiting" in answer)) return texts.done;
  const clients = answer.waiting.map(({ client, app }) => app || client);
  return `${texts.used} ${[...new Set([...clients, ...answer.silentNodes])].join(", ")}`;
}

/** Somebody else has changed a config. Shows what the draft would change now, and lets the next request replace the new content. */
async function showConflict(form, conflict) {
  const { namespace, group, dataId, content } = Object.fromEntries(new FormData(form));
  const body = JSON.stringify({ namespace, group, dataId, content });
  const response = await fetch("/roster/v1/configs/compare", { method: "POST", headers: JSON_BODY, body });
  const { md5, lines } = await response.json();
  if (!response.ok || md5 === form.elements.expectedMd5.value) return;
  form.elements.expectedMd5.value = md5;
  conflict.querySelector("pre").replaceChildren(...lines.flatMap((line) => {
    const span = Object.assign(document.createElement("span"), { textContent: line });
    span.dataset.sign = line[0];
    return [span, "\n"];
  }));
  conflict.hidden = false;
}

/** An error of the API in the language of the page. */
async function translated(status, message) {
  if (language === "en") return message;
  return (await fetch(`/console/translation?${new URLSearchParams({ status, message })}`)).text();
}

/** Sends a form to the public API. Its button may name another operation. `undo` replaces values. Returns whether that worked. */
async function send(form, button, undo) {
  const output = [...form.elements].find((element) => element.nodeName === "OUTPUT");
  const { method, json } = { ...form.dataset, ...button?.dataset };
  const fields = [...new FormData(form)];
  const options = { method };
  let url = button?.getAttribute("formaction") ?? form.getAttribute("action");
  if (method === "DELETE") {
    url += `?${new URLSearchParams(fields)}`;
  } else if (json === undefined) {
    options.body = new URLSearchParams(fields);
  } else {
    const literal = (text) => (Number.isNaN(Number(text)) ? JSON.parse(text) : Number(text));
    const value = ([name, text]) => [name, "literal" in form.elements[name].dataset ? literal(text) : text];
    options.headers = JSON_BODY;
    options.body = JSON.stringify({ ...Object.fromEntries(fields.map(value)), ...undo });
  }
  output.className = "";
  output.textContent = texts.working;
  try {
    const response = await fetch(url, options);
    // Without a login, the page leads to it.
    if (response.status === 403 && (await fetch(location.href)).redirected) return location.reload();
    const conflict = form.querySelector("#conflict");
    if (response.status === 409 && conflict) await showConflict(form, conflict);
    const text = await response.text();
    const answer = text.startsWith("{") ? JSON.parse(text) : { message: text };
    const isRefused = !response.ok || (answer.code ?? 0) !== 0;
    if (isRefused) throw new Error(await translated(response.status, typeof answer.data === "string" ? answer.data : answer.message));
    output.textContent = undo ? texts.undone : result(answer);
    return true;
  } catch (error) {
    output.className = "bad";
    // `fetch` fails with a TypeError.
    output.textContent = error instanceof TypeError ? texts.offline : error.message;
    return false;
  }
}

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if ("selection" in form.dataset && !form.querySelector("[name=instance]:checked")) {
    event.preventDefault();
    return alert(form.dataset.selection);
  }
  if (!form.classList.contains("request")) return;
  event.preventDefault();
  const label = event.submitter?.ariaLabel ?? event.submitter?.textContent;
  const chosen = form.querySelector("select")?.value ?? "";
  if ("sure" in form.dataset && !confirm(`${label} ${chosen}`.trim() + "?")) return;
  const all = main.querySelector("[data-submit-all]");
  if (all) return all.click();
  if (!(await send(form, event.submitter))) return;
  if (form.dataset.then) {
    const names = [...new FormData(form)].filter(([name]) => ["namespace", "group", "dataId"].includes(name));
    location.assign(`${form.dataset.then}?${new URLSearchParams(names)}`);
  } else {
    form.reset();
    refresh();
  }
});

/** The forms of the page of changes that were sent, and can be taken back. */
const applied = new Set();
const allowApply = () => main.querySelector("[data-submit-all]")?.removeAttribute("disabled");

document.addEventListener("click", async ({ target }) => {
  if ("selectAll" in target.dataset) {
    for (const box of target.form.querySelectorAll("[name=instance]")) box.checked = target.checked;
  } else if ("submitAll" in target.dataset) {
    const forms = [...main.querySelectorAll("form.request")];
    if (!forms.every((form) => form.reportValidity())) return;
    target.disabled = true;
    const worked = await Promise.all(forms.map((form) => send(form)));
    target.disabled = worked.every((one) => one);
    forms.filter((form, place) => worked[place] && form.dataset.undo).forEach((form) => applied.add(form));
    main.querySelector("[data-undo-all]").hidden = applied.size === 0;
  } else if ("undoAll" in target.dataset) {
    const undo = async (form) => (await send(form, undefined, JSON.parse(form.dataset.undo))) && applied.delete(form) && form.reset();
    await Promise.all([...applied].map(undo));
    target.hidden = applied.size === 0;
    allowApply();
  }
});

document.addEventListener("input", allowApply);

document.addEventListener("keydown", (event) => {
  if (event.key !== "/" || event.ctrlKey || event.metaKey || event.target.matches("textarea, select, input:not([type=checkbox])")) return;
  event.preventDefault();
  document.querySelector("#search").focus();
});

// A select may choose which parameter a field is.
const nameField = (select) => (document.getElementById(select.dataset.names).name = select.value);
document.addEventListener("change", ({ target }) => target.dataset.names && nameField(target));
window.addEventListener("pageshow", () => document.querySelectorAll("[data-names]").forEach(nameField));

localize(document);
withoutSpace(document);
// On a phone not all links have room.
document.querySelector("nav [aria-current]")?.scrollIntoView({ block: "nearest", inline: "center" });
if (main.dataset.watch) {
  document.addEventListener("visibilitychange", follow);
  follow();
}
if (main.dataset.every) setInterval(() => document.hidden || refresh(), main.dataset.every * PAUSE);

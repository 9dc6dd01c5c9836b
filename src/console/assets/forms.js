// Changes. The browser sends each of them to the public API, as the visitor. Attributes say what a form does:
//
//   class="request"   The fields go to `action`: as JSON, or in the query with data-method="DELETE".
//   data-sure         A question that the visitor must confirm first.
//   data-seen         The current values that the form shows, as the member `seen` of a step of a plan.
//   data-without-plan The request has no plan. Only for those that replace no stored value, such as a change of the members.
//   data-review       The console first shows what the change would do, in a dialog that has the real request.
//   data-extends      The id of another form whose fields are sent too. With data-complete, also those with data-if-changed.
//   data-then         The page to open afterwards. If it is empty: that of the button that opened the review, or this one.
//                     Without it, this page is refreshed.
//   data-then-with    The members of the response that are added to the query of that page.
//   data-download     On a button: the response of its `formaction` is saved as a file with this name.
//
// Each request is planned first, and is tied to that plan. The visitor must confirm a plan that has warnings, or that replaces a value
// which is not in data-seen. So a form that says nothing about its values is safe, and only asks more often.
//
// A field with data-literal is a number or a boolean, and with data-nullable it is null when it is empty. A field with data-list
// is an array, typed with commas. One with data-pairs is an object, typed as `a:1|b:2`. A field `a.b` is the member `b` of the object `a`.
// A field with data-if-changed is only sent if it was edited. Of two fields with one name, the later one counts.

const texts = document.body.dataset;
const toast = document.querySelector("#toast");
const review = document.querySelector("#review");
const HEADERS = { "content-type": "application/json", "accept-language": document.documentElement.lang };
/** What precedes the paths of the API, if the console is used below the context path. */
const PREFIX = texts.planUrl?.replace(/\/console\/plan$/, "");
const PLAN_DELAY_MILLIS = 300;
const TOAST_MILLIS = 4000;

/** The API, or a page of the console, has rejected a request. `reason` is the error code of the API. */
class Rejection extends Error {
  constructor(message, reason) {
    super(message);
    this.reason = reason;
  }
}

const isChanged = (field) => (field.options ? !field.selectedOptions[0]?.defaultSelected : field.value !== field.defaultValue);

function base64(file) {
  return new Promise((resolve, reject) => {
    const reader = Object.assign(new FileReader(), { onload: () => resolve(reader.result.split(",")[1] ?? ""), onerror: () => reject(reader.error) });
    reader.readAsDataURL(file);
  });
}

/** The value that a field sends. `undefined` if the field is left out. */
async function valueOf(field, isComplete) {
  const { literal, nullable, list, pairs, optional, ifChanged, prefix = "" } = field.dataset;
  if (field.type === "file") return base64(field.files[0]);
  if (field.type === "checkbox" && !field.checked) return undefined;
  if (field.value === "" && nullable !== undefined) return null;
  if (field.value === "" && (literal ?? optional) !== undefined) return undefined;
  if (ifChanged !== undefined && !isComplete && !isChanged(field)) return undefined;
  if (literal !== undefined) return field.value === "true" || (field.value !== "false" && Number(field.value));
  if (list !== undefined) return field.value.split(/[,，]/).map((entry) => entry.trim()).filter(Boolean);
  if (pairs !== undefined) return Object.fromEntries(field.value.split("|").filter(Boolean).map((pair) => pair.split(/:(.*)/, 2).map((part) => part.trim())));
  // Browsers turn all line breaks into LF, which would change each line of a config with CRLF.
  if (field.closest("[data-crlf]")) return field.value.replaceAll("\n", "\r\n");
  // Pasted text often comes with a space. Passwords and contents are sent as they are.
  const isTyped = field.type === "text" && !field.readOnly && isChanged(field);
  return prefix + (isTyped ? field.value.trim() : field.value);
}

/** The parameters that a form sends. */
async function parameters(form, isComplete = false) {
  const all = form.dataset.extends ? await parameters(document.getElementById(form.dataset.extends), "complete" in form.dataset) : {};
  for (const field of form.querySelectorAll(":is(input, select, textarea)[name]:enabled")) {
    const value = await valueOf(field, isComplete);
    const [name, member] = field.name.split(".");
    if (value !== undefined) all[name] = member ? { ...all[name], [member]: value } : value;
  }
  const metadata = form.querySelector("[data-metadata]");
  if (metadata) {
    // An input drops line breaks, so an entry that the visitor has not touched is taken from the attribute.
    const text = (input) => (input.value === input.defaultValue.replace(/[\r\n]/g, "") ? input.defaultValue : input.value.trim());
    const pairs = [...metadata.querySelectorAll(".pair")].map((pair) => [...pair.querySelectorAll("input")].map(text));
    all.metadata = Object.fromEntries(pairs.filter(([key, value]) => key || value));
  }
  return all;
}

let hideToast;

/** Shows how a form is doing: in its `output`, or else in the corner of the window, where an error stays until it is clicked. */
function report(form, text, isError = false) {
  const output = [...(form.elements ?? [])].find((element) => element.nodeName === "OUTPUT") ?? toast;
  output.classList.toggle("bad", isError);
  output.textContent = text;
  if (output !== toast) return;
  clearTimeout(hideToast);
  if (!isError) hideToast = setTimeout(() => toast.replaceChildren(), TOAST_MILLIS);
}

// `fetch` fails with a TypeError.
const reportError = (form, error) => report(form, error instanceof TypeError ? texts.offline : error.message, true);

/** What the API answered, in a few words. */
function describe(answer) {
  const remaining = answer.remainingPermissions?.map(({ action, resource }) => `${action} ${resource}`);
  if (remaining?.length) return `${texts.done} · ${texts.remaining} ${remaining.join(", ")}`;
  if (answer.drained && answer.otherServices?.length) return `${texts.done} · ${texts.otherServices} ${answer.otherServices.map(({ service }) => service).join(", ")}`;
  if (answer.drained && answer.warning) return `${texts.done} · ${answer.warning}`;
  if (answer.drained && answer.unseenOrigins?.length) return `${texts.done} · ${texts.unseen} ${answer.unseenOrigins.join(", ")}`;
  if (answer.drained !== false || !("waiting" in answer)) return texts.done;
  const clients = answer.waiting.map(({ client, app }) => app || client);
  if (answer.registeredInNacos) clients.push("Nacos");
  return `${texts.used} ${[...new Set([...clients, ...answer.unresponsiveNodes])].join(", ")}`;
}

/** The request of a form, in the shape of a step of a plan. */
async function stepOf(form) {
  // Not `form.action`, which may be a field of that name.
  return { method: form.dataset.method ?? "POST", path: form.getAttribute("action"), input: await parameters(form), seen: seenIn(form) };
}

const seenIn = (form) => form.dataset.seen && JSON.parse(form.dataset.seen);

/** Notes that the visitor knows the values which a request of `form` has set. */
function remember(form, { newValues }) {
  if (form.dataset.seen) form.dataset.seen = JSON.stringify({ ...seenIn(form), ...newValues });
}

/** Sends a request to the API, and returns the answer. With the `fingerprint` of its plan, it is rejected unless it still does the same. */
async function send({ method, path, input }, fingerprint, handling = "strict") {
  const query = new URLSearchParams(method === "DELETE" ? input : {});
  if (fingerprint) query.set("expectedPlan", fingerprint);
  const body = method === "DELETE" ? undefined : JSON.stringify(input);
  const response = await fetch(query.size ? `${path}?${query}` : path, { method, headers: { ...HEADERS, prefer: `handling=${handling}` }, body });
  // A proxy may answer with a page of its own.
  const answer = await response.json().catch(() => ({ message: `${response.status} ${response.statusText}` }));
  if (["not-logged-in", "token-invalid", "token-expired"].includes(answer.reason)) throw new Rejection(texts.loggedOut);
  if (answer.reason === "similar-name" && (await confirmedAsNew(answer.message))) return send({ method, path, input }, fingerprint, "lenient");
  if (answer.reason === "blocked" && (await confirmedDespite(answer.message))) {
    const waive = [...(input.waive ?? []), ...answer.details.blockers.split(",")];
    return send({ method, path, input: { ...input, waive } }, fingerprint, handling);
  }
  if (!response.ok) throw new Rejection(answer.message, answer.reason);
  if (answer.deregistered === false) throw new Rejection(texts.nothingRemoved);
  return answer;
}

/** Asks the console for a part of a page, which may show the plan for some `steps`. */
async function fetchPart(url, steps) {
  const response = await fetch(url, { headers: HEADERS, ...(steps && { method: "POST", body: JSON.stringify({ steps }) }) });
  if (response.redirected) throw new Rejection(texts.loggedOut);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!response.ok) throw new Rejection((page.querySelector("#error") ?? page.body).textContent);
  return page.body.firstElementChild;
}

/** For each step of a plan: its `fingerprint`, its `newValues`, the requests that `undo` it, and whether a value has `changedMeanwhile`. */
const plannedSteps = (plan) => JSON.parse(plan.dataset.steps);

/** Opens the dialog that shows what a change would do. `source` is a form with a draft, or a button for a stored version. */
async function openReview(source) {
  let url = source.dataset.review;
  const step = source.nodeName === "FORM" ? await stepOf(source) : undefined;
  if (step && "baseRevision" in step.input) {
    const { namespace, group, dataId, baseRevision } = step.input;
    url += `?${new URLSearchParams({ namespace, group, dataId, base: baseRevision })}`;
    // If the draft needs one of these, the dialog has a box that the visitor must tick.
    Object.assign(step.input, { skipCheck: true, overwrite: true });
  }
  review.replaceChildren(await fetchPart(url, step && [step]));
  review.source = source;
  if (!review.open) review.showModal();
}

/** Asks a question in a dialog, and returns whether the visitor has confirmed it. */
function confirmed(question, plan) {
  const dialog = document.querySelector("#confirm");
  dialog.querySelector("#question").replaceChildren(question ?? "", plan ?? "");
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true }));
}

/** Asks whether a new name is meant as it was typed. Rows that are sent together share one dialog. */
function confirmedAsNew(warning) {
  const list = document.querySelector("#confirm[open] #question > ul") ?? document.createElement("ul");
  list.append(Object.assign(document.createElement("li"), { textContent: warning }));
  return confirmed(texts.sureNewName, list);
}

/** Asks whether to go on despite some blockers. Confirm works only after the visitor has ticked a box. */
function confirmedDespite(blockers) {
  const question = document.querySelector("#blocked").content.cloneNode(true);
  question.querySelector("p").textContent = blockers;
  return confirmed(question);
}

/** Sends a form, and shows the result. */
async function submit(form) {
  const step = await stepOf(form);
  // The form in a review has its plan already.
  const shownPlan = form.querySelector(".plan");
  const plan = shownPlan || "withoutPlan" in form.dataset ? undefined : await fetchPart(texts.planUrl, [step]);
  const [planned = {}] = (shownPlan ?? plan) ? plannedSteps(shownPlan ?? plan) : [];
  const mustAsk = form.dataset.sure || plan?.matches("[data-needs-review]");
  if (mustAsk && !(await confirmed(form.dataset.sure, plan))) return;
  report(form, texts.working);
  let answer;
  try {
    answer = await send(step, planned.fingerprint);
  } catch (error) {
    if (!["plan-outdated", "config-changed", "merge-conflict", "promote-conflict"].includes(error.reason) || !review.contains(form)) throw error;
    // The plan in the dialog is out of date.
    const message = form.elements.message?.value;
    await openReview(review.source);
    if (message) review.querySelector("[name=message]").value = message;
    return report(review.querySelector("form"), error.message, true);
  }
  if ("then" in form.dataset) {
    document.getElementById(form.dataset.extends)?.setAttribute("data-saved", "");
    // The visitor may choose to stay with a draft.
    form.closest("dialog")?.close();
    report(toast, texts.done);
    // Assigning the same URL would only scroll if it has a fragment.
    const then = form.dataset.then || (review.contains(form) && review.source.dataset.then);
    if (!then) return location.reload();
    const next = new URL(then, location.href);
    for (const name of form.dataset.thenWith?.split(" ") ?? []) next.searchParams.set(name, answer[name]);
    return location.assign(next);
  }
  const dialog = form.closest("dialog");
  dialog?.close();
  // The visitor must not miss that a drained host may still get calls.
  report(dialog ? toast : form, describe(answer), "waiting" in answer && (!answer.drained || answer.otherServices.length > 0));
  remember(form, planned);
  delete form.dataset.edited;
  document.addEventListener("refreshed", () => form.isConnected && !dialog && !form.dataset.edited && (form.reset(), synchronize()), { once: true });
  document.dispatchEvent(new Event("changed"));
}

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (!form.matches(".request, [data-review]")) return;
  event.preventDefault();
  const all = form.closest("main")?.querySelector("[data-submit-all]");
  // The plan may be below the edge of the window. If it needs a review, Enter only leads there.
  if (all) return preview.querySelector("[data-needs-review]") ? all.focus() : all.click();
  if (form.ariaBusy) return;
  form.ariaBusy = "true";
  try {
    if (form.dataset.review) await openReview(form).then(() => report(form, ""));
    else await submit(form);
  } catch (error) {
    reportError(form, error);
  } finally {
    form.ariaBusy = null;
  }
});

// A page that confirms several changes has a form in each row of its table, and below that one plan for all of them.

const preview = document.querySelector("#preview");
const previewNote = document.querySelector("#preview-note");
/** Forms that were sent as they are now. Another click on the button repeats only the others. */
const unchanged = new Set();
const pendingForms = () => [...document.querySelectorAll("main tbody form.request")].filter((form) => !unchanged.has(form));
/** For each click on the button: its rows that can be undone, each with the requests for that. */
const undoStack = [];
/** The `plan` on the page, with its `forms` and their `steps`. */
let shown;
/** Counts the requests for plans, so that a late answer replaces no newer one. */
let planNumber = 0;
let planTimer;

/** Shows the plan for the rows that were not sent yet, and returns it. */
async function planRows() {
  clearTimeout(planTimer);
  const number = ++planNumber;
  const forms = pendingForms();
  const steps = await Promise.all(forms.map(stepOf));
  const planned = { forms, steps, plan: await fetchPart(texts.planUrl, steps) };
  if (number === planNumber) {
    shown = planned;
    preview.lastElementChild.replaceWith(planned.plan);
    preview.hidden = forms.length === 0;
  }
  return planned;
}

/** Brings the buttons and the plan up to date with the rows. */
function updateRows(delay = 0) {
  document.querySelector("[data-submit-all]").disabled = pendingForms().length === 0;
  document.querySelector("[data-undo-all]").hidden = undoStack.length === 0;
  clearTimeout(planTimer);
  planTimer = setTimeout(() => planRows().catch((error) => reportError(toast, error)), delay);
}

/** Runs `work` for the row of `form`, and shows its text or its error there. */
async function inRow(form, work) {
  report(form, texts.working);
  await work().then((text) => report(form, text), (error) => reportError(form, error));
}

async function applyAll(button) {
  if (!pendingForms().every((form) => form.reportValidity())) return;
  button.disabled = true;
  const seen = shown;
  const { forms, steps, plan } = await planRows().finally(() => (button.disabled = false));

  // A visitor may click before the plan of the last input has arrived. That is fine for a harmless one.
  const isSeen = plan.dataset.fingerprint === seen?.plan.dataset.fingerprint;
  const isJustTyped = JSON.stringify(steps) !== JSON.stringify(seen?.steps);
  const mayApply = isSeen || (isJustTyped && !("needsReview" in plan.dataset));
  previewNote.textContent = mayApply ? "" : previewNote.dataset.message;
  if (!mayApply) return button.focus();

  button.disabled = true;
  const undoable = new Map();
  await Promise.all(plannedSteps(plan).map((planned, row) => inRow(forms[row], async () => {
    const answer = await send(steps[row], planned.fingerprint);
    unchanged.add(forms[row]);
    remember(forms[row], planned);
    if (planned.undo.length > 0) undoable.set(forms[row], planned.undo);
    return describe(answer);
  })));
  if (undoable.size > 0) undoStack.push(undoable);
  shown = undefined;
  updateRows();
}

/** Takes back the last click on the button, except in the rows that somebody has changed since. Rows that fail can be tried again. */
async function undoAll(button) {
  button.hidden = true;
  const plan = await fetchPart(texts.planUrl, [...undoStack.at(-1).values()].flat()).catch((error) => {
    button.hidden = false;
    throw error;
  });
  const undoable = undoStack.pop();
  const remaining = plannedSteps(plan);
  const rows = [...undoable].map(([form, undo]) => [form, undo, remaining.splice(0, undo.length)]);
  await Promise.all(rows.map(([form, undo, plans]) => inRow(form, async () => {
    if (plans.some((planned) => planned.changedMeanwhile)) throw new Rejection(texts.notUndone);
    for (const [index, step] of undo.entries()) {
      await send({ ...step, path: PREFIX + step.path }, plans[index].fingerprint);
      remember(form, plans[index]);
    }
    undoable.delete(form);
    unchanged.delete(form);
    form.reset();
    return texts.undone;
  })));
  if (undoable.size > 0) undoStack.push(undoable);
  updateRows();
}

/** Notes that the visitor has edited a form, so that its row can be sent again. */
function edited(form) {
  if (!form.matches(".request")) return;
  // A live update must not give the form newer values in data-seen than its fields show. It leaves open dialogs alone anyway.
  if (!form.closest("dialog")) form.dataset.edited = "true";
  if (!preview) return;
  if (form.matches("[data-shared]")) unchanged.clear();
  unchanged.delete(form);
  updateRows(PLAN_DELAY_MILLIS);
}

if (preview) updateRows();

/** Opens the dialog that a button names, with empty fields except those that the button sets with `data-set-NAME` and `data-seen`. */
function openDialog(button) {
  const dialog = document.getElementById(button.dataset.open);
  const form = dialog.querySelector("form");
  form.reset();
  form.querySelectorAll(".pair").forEach((pair) => pair.remove());
  report(form, "");
  for (const { name, value } of button.attributes) {
    if (name === "data-seen") form.dataset.seen = value;
    if (!name.startsWith("data-set-")) continue;
    const field = form.elements[name.slice("data-set-".length)];
    // A field with data-if-changed is compared with its default.
    field["ifChanged" in field.dataset ? "defaultValue" : "value"] = value;
  }
  dialog.showModal();
}

/** Saves a response of the API as a file. A rejection is shown instead. */
async function download(url, name) {
  report(toast, texts.working);
  try {
    const response = await fetch(url, { headers: HEADERS });
    if (!response.ok) throw new Rejection((await response.json().catch(() => ({}))).message ?? `${response.status} ${response.statusText}`);
    const href = URL.createObjectURL(await response.blob());
    Object.assign(document.createElement("a"), { href, download: name }).click();
    URL.revokeObjectURL(href);
    const warning = response.headers.get("roster-warning");
    report(toast, warning ? `${texts.backupIncomplete} ${warning}` : texts.done, Boolean(warning));
  } catch (error) {
    reportError(toast, error);
  }
}

document.addEventListener("click", (event) => {
  const source = event.target.closest("a[download], button[data-download]");
  if (!source) return;
  event.preventDefault();
  if (source.href) download(source.href, source.download);
  else download(`${source.formAction}?${new URLSearchParams(new FormData(source.form, source))}`, source.dataset.download);
});

const CLICKS = {
  "[data-open]": openDialog,
  "[data-close]": (button) => button.closest("dialog").close(),
  "button[data-review]": (button) => openReview(button).catch((error) => reportError(toast, error)),
  "[data-submit-all]": (button) => applyAll(button).catch((error) => reportError(toast, error)),
  "[data-undo-all]": (button) => undoAll(button).catch((error) => reportError(toast, error)),
  "#toast": () => toast.replaceChildren(),
  "[data-select-all]": (box) => box.form.querySelectorAll("tbody [type=checkbox]").forEach((one) => (one.checked = box.checked)),
  "[data-add-pair]": (button) => {
    button.before(button.parentElement.querySelector("template").content.cloneNode(true));
    button.previousElementSibling.querySelector("input").focus();
  },
  "[data-remove-pair]": (button) => {
    edited(button.form);
    button.closest("[data-metadata]").querySelector("[data-add-pair]").focus();
    button.closest(".pair").remove();
  },
};

document.addEventListener("click", ({ target }) => {
  for (const [selector, act] of Object.entries(CLICKS)) {
    const element = target.closest(selector);
    if (element) return void act(element);
  }
});

/** Enables and shows the controls that depend on others. */
function synchronize() {
  const all = document.querySelector("[data-select-all]");
  if (all) {
    const boxes = [...all.form.querySelectorAll("tbody [type=checkbox]")];
    const count = boxes.filter((box) => box.checked).length;
    all.checked &&= count === boxes.length;
    all.indeterminate = !all.checked && count > 0;
    const selected = document.querySelector("[data-selected]");
    selected.hidden = count === 0;
    selected.querySelector("strong").textContent = all.name && all.checked ? selected.dataset.selected : count;
  }
  for (const button of document.querySelectorAll("[data-needs-selection]")) button.disabled = !button.form?.querySelector("tbody :checked");
  // A select may choose which parameter a field is.
  for (const select of document.querySelectorAll("[data-names]")) {
    const field = Object.assign(document.getElementById(select.dataset.names), { name: select.value, disabled: !select.value });
    field.toggleAttribute("data-list", select.selectedOptions[0].hasAttribute("data-list"));
  }
  for (const select of document.querySelectorAll("[data-reveals]")) {
    for (const fields of select.form.querySelectorAll("[data-for]")) fields.disabled = !fields.dataset.for.split(" ").includes(select.value);
  }
}

// A box "Select all" that has a name stands for the rows of all pages.
document.addEventListener("formdata", ({ formData }) => formData.has("all") && formData.delete("ids"), true);
// A visitor enters a time in the local time zone, and the URL has it in milliseconds since 1970. A period includes its last second.
for (const input of document.querySelectorAll("input[data-millis]")) {
  const at = new Date(Number(input.dataset.millis));
  if (at > 0) input.valueAsNumber = Math.floor(at / 1000) * 1000 - at.getTimezoneOffset() * 60_000;
  input.form.addEventListener("formdata", ({ formData }) => formData.set(input.name, input.value && new Date(input.value).getTime() + (input.name === "endAt" ? 999 : 0)));
}
document.addEventListener("input", ({ target }) => target.form && edited(target.form));
document.addEventListener("change", ({ target }) => (target.matches("[data-submit]") ? target.form.submit() : synchronize()));
document.addEventListener("refreshed", synchronize);
window.addEventListener("pageshow", synchronize);
synchronize();

// The browser asks before a draft is discarded, and Back returns to it. The browser itself would restore the fields, but not the
// revision from which the draft began.

const editor = document.querySelector("#config");
const draftFields = () => [...editor.querySelectorAll("input:not([type=hidden]), select, textarea, [name=baseRevision]")];
const draftKey = (field) => field.id || field.name;

if (editor && performance.getEntriesByType("navigation")[0]?.type === "back_forward") {
  for (const field of draftFields()) field.value = history.state?.draft?.[draftKey(field)] ?? field.value;
  synchronize();
}

window.addEventListener("beforeunload", (event) => {
  if (!editor) return;
  const edits = "saved" in editor.dataset ? [] : draftFields().filter(isChanged);
  if (edits.length > 0) event.preventDefault();
  const kept = edits.length > 0 ? [...edits, editor.elements.content, editor.elements.baseRevision] : [];
  history.replaceState({ draft: Object.fromEntries(kept.map((field) => [draftKey(field), field.value])) }, "");
});

document.addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("textarea, select, input:not([type=checkbox]), .editor *");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping) return;
  event.preventDefault();
  document.querySelector("#search").focus();
});

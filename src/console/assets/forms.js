// Changes. The browser sends each of them to the public API, as the visitor. Attributes say what a form does:
//
//   class="request"   The fields go to `action`: as JSON, or in the query with data-method="DELETE".
//   data-sure         A question that the visitor must confirm first.
//   data-review       The console first shows what the change would do, in a dialog that has the real request.
//   data-extends      The id of another form whose fields are sent too. With data-complete, also those with data-if-changed.
//   data-then         The page to open afterwards. Without it, this page is refreshed.
//   data-download     On a button: the response of its `formaction` is saved as a file with this name.
//
// A field with data-literal is a number or a boolean. A field `a.b` is the member `b` of the object `a`.

const texts = document.body.dataset;
const toast = document.querySelector("#toast");
const review = document.querySelector("#review");
const HEADERS = { "content-type": "application/json", "accept-language": document.documentElement.lang };
const TOAST_MILLIS = 4000;

/** The API, or a page of the console, has refused a request. `reason` is the error code of the API. */
class Refusal extends Error {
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
  const { literal, optional, ifChanged, prefix = "" } = field.dataset;
  if (field.type === "file") return base64(field.files[0]);
  if (field.type === "checkbox" && !field.checked) return undefined;
  if (field.value === "" && (literal ?? optional) !== undefined) return undefined;
  if (ifChanged !== undefined && !isComplete && !isChanged(field)) return undefined;
  if (literal !== undefined) return field.value === "true" || (field.value !== "false" && Number(field.value));
  // Browsers turn all line breaks into LF, which would change each line of a config with CRLF.
  return field.closest("[data-crlf]") ? field.value.replaceAll("\n", "\r\n") : prefix + field.value;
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
    const text = (input) => (input.value === input.defaultValue.replace(/[\r\n]/g, "") ? input.defaultValue : input.value);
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
  if (answer.drained && answer.warning) return `${texts.done} · ${answer.warning}`;
  if (answer.drained && answer.unseenOrigins?.length) return `${texts.done} · ${texts.unseen} ${answer.unseenOrigins.join(", ")}`;
  if (answer.drained !== false || !("waiting" in answer)) return texts.done;
  const clients = answer.waiting.map(({ client, app }) => app || client);
  return `${texts.used} ${[...new Set([...clients, ...answer.silentNodes])].join(", ")}`;
}

/** Sends a form to the API, and returns the answer. */
async function send(form) {
  const { method = "POST" } = form.dataset;
  // Not `form.action`, which may be a field of that name.
  const url = form.getAttribute("action");
  const all = await parameters(form);
  const response = await (method === "DELETE"
    ? fetch(`${url}?${new URLSearchParams(all)}`, { method, headers: HEADERS })
    : fetch(url, { method, headers: HEADERS, body: JSON.stringify(all) }));
  // A proxy may answer with a page of its own.
  const answer = await response.json().catch(() => ({ message: `${response.status} ${response.statusText}` }));
  if (["not-logged-in", "token-invalid", "token-expired"].includes(answer.reason)) throw new Refusal(texts.loggedOut);
  if (!response.ok) throw new Refusal(answer.message, answer.reason);
  if (answer.deregistered === false || answer.removed === false) throw new Refusal(texts.nothingRemoved);
  return answer;
}

/** Opens the dialog that shows what a change would do. `source` is a form with a draft, or a button for a stored version. */
async function openReview(source) {
  let url = source.dataset.review;
  let request;
  if (source.nodeName === "FORM") {
    let body = await parameters(source);
    if ("base" in source.dataset) {
      const { namespace, group, dataId, content, format, betaIps = "", tag = "" } = body;
      url += `?${new URLSearchParams({ namespace, group, dataId, betaIps, tag, base: source.dataset.base })}`;
      body = { namespace, group, dataId, content, format };
    }
    request = { method: "POST", headers: HEADERS, body: JSON.stringify(body) };
  }
  const response = await fetch(url, request);
  if (response.redirected) throw new Refusal(texts.loggedOut);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!response.ok) throw new Refusal((page.querySelector("#error") ?? page.body).textContent);
  review.replaceChildren(page.querySelector("article"));
  review.source = source;
  if (!review.open) review.showModal();
}

/** Asks a question in a dialog, and returns whether the visitor has confirmed it. */
function confirmed(question) {
  const dialog = document.querySelector("#confirm");
  dialog.querySelector("#question").textContent = question;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => dialog.addEventListener("close", () => resolve(dialog.returnValue === "yes"), { once: true }));
}

/** Sends a form, and shows the result. */
async function submit(form) {
  if (form.dataset.sure && !(await confirmed(form.dataset.sure))) return;
  report(form, texts.working);
  let answer;
  try {
    answer = await send(form);
  } catch (error) {
    if (error.reason !== "config-changed" || !review.contains(form)) throw error;
    // The diff in the dialog is out of date.
    const message = form.elements.message.value;
    await openReview(review.source);
    review.querySelector("[name=message]").value = message;
    return report(review.querySelector("form"), error.message, true);
  }
  if ("then" in form.dataset) {
    document.getElementById(form.dataset.extends)?.setAttribute("data-saved", "");
    // The visitor may choose to stay with a draft.
    form.closest("dialog")?.close();
    report(toast, texts.done);
    return location.assign(form.dataset.then || location.href);
  }
  const dialog = form.closest("dialog");
  dialog?.close();
  report(dialog ? toast : form, describe(answer));
  document.addEventListener("refreshed", () => form.isConnected && !dialog && (form.reset(), synchronize()), { once: true });
  document.dispatchEvent(new Event("changed"));
}

document.addEventListener("submit", async (event) => {
  const form = event.target;
  if (!form.matches(".request, [data-review]")) return;
  event.preventDefault();
  const all = form.closest("main")?.querySelector("[data-submit-all]");
  if (all) return all.click();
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

// A page that confirms several changes has a form in each row of its table, and after it perhaps the form that takes it back.

/** The forms of the rows whose change was made. */
const applied = new Set();
const rowForms = () => [...document.querySelectorAll("main tbody form.request")];
const undoOf = (form) => form.parentElement.querySelector("form.undo");

/** Sends `request` for the row of `form`, and shows the result there. Returns whether that worked. */
async function sendRow(form, request) {
  report(form, texts.working);
  try {
    const answer = await send(request);
    report(form, request === form ? describe(answer) : texts.undone);
    return true;
  } catch (error) {
    reportError(form, error);
    return false;
  }
}

/** Forms that were sent as they are now. Another click on the button repeats only the others. */
const unchanged = new Set();

function updateRowButtons() {
  document.querySelector("[data-submit-all]").disabled = rowForms().every((form) => unchanged.has(form));
  document.querySelector("[data-undo-all]").hidden = ![...applied].some(undoOf);
}

async function applyAll(button) {
  const forms = rowForms().filter((form) => !unchanged.has(form));
  if (!forms.every((form) => form.reportValidity())) return;
  button.disabled = true;
  await Promise.all(forms.map(async (form) => (await sendRow(form, form)) && applied.add(form) && unchanged.add(form)));
  updateRowButtons();
}

async function undoAll() {
  const undo = async (form) => (await sendRow(form, undoOf(form))) && applied.delete(form) && (unchanged.delete(form), form.reset());
  await Promise.all([...applied].filter(undoOf).map(undo));
  updateRowButtons();
}

/** Notes that the visitor has edited a form, so that its row can be sent again. */
function edited(form) {
  if (!document.querySelector("[data-submit-all]")) return;
  if (form.matches("[data-shared]")) unchanged.clear();
  unchanged.delete(form);
  updateRowButtons();
}

/** Opens the dialog that a button names, with empty fields except those that the button sets with `data-set-NAME`. */
function openDialog(button) {
  const dialog = document.getElementById(button.dataset.open);
  const form = dialog.querySelector("form");
  form.reset();
  form.querySelectorAll(".pair").forEach((pair) => pair.remove());
  report(form, "");
  for (const { name, value } of button.attributes) {
    if (name.startsWith("data-set-")) form.elements[name.slice("data-set-".length)].value = value;
  }
  dialog.showModal();
}

/** Saves a response of the API as a file. A refusal is shown instead. */
async function download(url, name) {
  report(toast, texts.working);
  try {
    const response = await fetch(url, { headers: HEADERS });
    if (!response.ok) throw new Refusal((await response.json().catch(() => ({}))).message ?? `${response.status} ${response.statusText}`);
    const href = URL.createObjectURL(await response.blob());
    Object.assign(document.createElement("a"), { href, download: name }).click();
    URL.revokeObjectURL(href);
    report(toast, texts.done);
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
  "[data-submit-all]": applyAll,
  "[data-undo-all]": undoAll,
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
  for (const button of document.querySelectorAll("[data-needs-selection]")) button.disabled = !button.form?.querySelector("tbody :checked");
  // A select may choose which parameter a field is.
  for (const select of document.querySelectorAll("[data-names]")) {
    Object.assign(document.getElementById(select.dataset.names), { name: select.value, disabled: !select.value });
  }
  for (const select of document.querySelectorAll("[data-reveals]")) {
    for (const fields of select.form.querySelectorAll("[data-for]")) fields.disabled = !fields.dataset.for.split(" ").includes(select.value);
  }
}

document.addEventListener("input", ({ target }) => target.form && edited(target.form));
document.addEventListener("change", ({ target }) => (target.matches("[data-submit]") ? target.form.submit() : synchronize()));
document.addEventListener("refreshed", synchronize);
window.addEventListener("pageshow", synchronize);
synchronize();

// The browser asks before a draft is discarded.
window.addEventListener("beforeunload", (event) => {
  const fields = document.querySelectorAll("#config:not([data-saved]) :is(textarea, [data-if-changed])");
  if ([...fields].some(isChanged)) event.preventDefault();
});

document.addEventListener("keydown", (event) => {
  const isTyping = event.target.matches("textarea, select, input:not([type=checkbox]), .editor *");
  if (event.key !== "/" || event.ctrlKey || event.metaKey || isTyping) return;
  event.preventDefault();
  document.querySelector("#search").focus();
});

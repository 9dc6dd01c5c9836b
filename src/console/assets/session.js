// Proves to the node that a request comes from the console. Each page runs this script before its others.
//
// The proof is a header, which a browser does not let pages of other origins add. Forms, links and EventSource cannot send a header,
// so the login, the logout, downloads and the watch use `fetch` too.

const plainFetch = window.fetch;
window.fetch = (url, options) => plainFetch(url, { ...options, headers: { ...options?.headers, "roster-console": "1" } });

/** Logs in or out, and opens the page that follows. A rejection is the login page with the reason. */
async function submit(form) {
  const response = await fetch(form.action, { method: "POST", body: new URLSearchParams(new FormData(form)) });
  if (response.redirected) return location.assign(response.url);
  const page = new DOMParser().parseFromString(await response.text(), "text/html");
  if (!page.body.matches(".login")) throw new Error(`status ${response.status}`);
  document.body = page.body;
  document.querySelector("[name=password]").focus();
}

document.addEventListener("submit", (event) => {
  const form = event.target;
  if (!form.matches("[data-session]")) return;
  event.preventDefault();
  // If the node does not answer, the browser shows why.
  submit(form).catch(() => form.submit());
});

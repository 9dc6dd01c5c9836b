// The editor for configs: CodeMirror in place of the text area, which keeps a copy of the content for its form.
//
// The editor lives in a shadow root. There CodeMirror needs no inline styles, so the content security policy allows none.
// The node checks the syntax, so that the editor marks exactly what the node would reject.

const box = document.querySelector(".editor");
/** The formats by the extension of a name, where the two differ. */
const EXTENSIONS = { yml: "yaml", htm: "html" };
const CHECK_DELAY_MILLIS = 400;

const THEME = {
  "&": { fontSize: "13px", minHeight: "18rem", maxHeight: "62vh", background: "var(--surface)" },
  "&.cm-focused": { outline: "none" },
  ".cm-scroller": { flexGrow: 1, fontFamily: "var(--pico-font-family-monospace)", lineHeight: 1.55 },
  ".cm-cursor": { borderColor: "var(--text)" },
  ".cm-gutters": { background: "var(--raised)", color: "var(--quiet)", borderColor: "var(--line)" },
  ".cm-activeLine": { background: "transparent" },
  "&.cm-focused .cm-activeLine": { background: "color-mix(in srgb, var(--accent) 7%, transparent)" },
  ".cm-selectionBackground, &.cm-focused > .cm-scroller > .cm-selectionLayer .cm-selectionBackground": { background: "var(--accent-ground)" },
  ".cm-searchMatch, .cm-selectionMatch": { background: "var(--weak-ground)", outline: "1px solid var(--weak)" },
  ".cm-panels, .cm-tooltip": { background: "var(--raised)", color: "var(--text)", borderColor: "var(--line)" },
  ".cm-textfield, .cm-button": { background: "var(--surface)", color: "var(--text)", border: "1px solid var(--border)", borderRadius: "5px", fontSize: "13px" },
  ".cm-panel.cm-search label": { fontSize: "13px" },
  ".cm-panel.cm-search [name=close]": { color: "var(--text)", fontSize: "18px", width: "24px", height: "24px" },
  // CodeMirror draws these marks with `data:` images, which the policy forbids.
  ".cm-lintRange-error": { backgroundImage: "none", textDecoration: "underline wavy var(--bad)", background: "var(--bad-ground)" },
  ".cm-lint-marker-error": { content: "normal", background: "var(--bad)", borderRadius: "50%", transform: "scale(.7)" },
};

/** The format that the form has chosen, or else that of the name. */
function formatOf(form) {
  if (!form) return box.dataset.format;
  const extension = form.elements.dataId.value.split(".").at(-1).toLowerCase();
  return form.elements.format.value || (EXTENSIONS[extension] ?? extension);
}

/** Asks the node for the first mistake in the syntax, and names it below the editor. Returns the marks for CodeMirror. */
async function check(form, { doc }) {
  const { namespace, group, dataId, format } = Object.fromEntries(new FormData(form));
  const body = JSON.stringify({ namespace, group, dataId, format, content: doc.toString() });
  const mayCheck = dataId.trim() !== "" && doc.length > 0;
  const response = mayCheck && (await fetch(box.dataset.checkUrl, { method: "POST", body }).catch(() => false));
  const mistake = response?.ok && (await response.json()).syntaxError;
  const notice = document.querySelector("#syntax");
  notice.textContent = mistake ? `${notice.dataset.message.replace("#", mistake.line)} ${mistake.message}` : "";
  if (!mistake) return [];
  const line = doc.line(Math.min(Math.max(mistake.line, 1), doc.lines));
  return [{ from: Math.max(line.from, Math.min(line.from + mistake.column - 1, line.to - 1)), to: line.to, severity: "error", message: mistake.message }];
}

function start(cm) {
  const area = box.querySelector("textarea");
  const { form } = area;
  const { tags, EditorState, EditorView } = cm;
  const languages = {
    yaml: cm.yaml,
    json: cm.json,
    xml: cm.xml,
    html: cm.xml,
    properties: () => cm.StreamLanguage.define(cm.properties),
    toml: () => cm.StreamLanguage.define(cm.toml),
  };
  const colors = cm.HighlightStyle.define([
    { tag: [tags.propertyName, tags.definition(tags.variableName), tags.tagName, tags.heading], color: "var(--accent)" },
    { tag: [tags.string, tags.quote, tags.attributeValue], color: "var(--good)" },
    { tag: [tags.number, tags.bool, tags.null, tags.atom, tags.keyword, tags.attributeName, tags.labelName], color: "var(--weak)" },
    { tag: [tags.comment, tags.meta], color: "var(--quiet)", fontStyle: "italic" },
  ]);
  // Both depend on the format. A new linter checks the content at once.
  const ofFormat = () => [
    Object.hasOwn(languages, formatOf(form)) ? languages[formatOf(form)]() : [],
    form ? cm.linter(({ state }) => check(form, state), { delay: CHECK_DELAY_MILLIS }) : [],
  ];
  const format = new cm.Compartment();
  const phrases = [...box.querySelector("template").content.children].map(({ value, textContent }) => [value, textContent]);
  const host = document.createElement("div");
  const root = host.attachShadow({ mode: "open" });
  const hadFocus = document.activeElement === area;
  box.append(host);
  const view = new EditorView({
    root,
    parent: root,
    doc: area.value,
    extensions: [
      cm.lineNumbers(),
      form ? cm.lintGutter() : [],
      cm.history(),
      cm.drawSelection(),
      cm.highlightActiveLine(),
      cm.highlightSpecialChars(),
      cm.highlightSelectionMatches(),
      cm.bracketMatching(),
      cm.search({ top: true }),
      cm.syntaxHighlighting(colors),
      // Tab stays the key that leaves the editor.
      cm.keymap.of([...cm.defaultKeymap, ...cm.historyKeymap, ...cm.searchKeymap]),
      format.of(ofFormat()),
      EditorView.theme(THEME),
      EditorView.contentAttributes.of({ "aria-label": area.ariaLabel, tabindex: "0" }),
      EditorView.updateListener.of((update) => update.docChanged && (area.value = update.state.doc.toString())),
      EditorState.readOnly.of(area.readOnly),
      EditorState.phrases.of(Object.fromEntries(phrases)),
    ],
  });
  area.hidden = true;
  if (hadFocus) view.focus();
  form?.addEventListener("change", ({ target }) => {
    if (["format", "dataId"].includes(target.name)) view.dispatch({ effects: format.reconfigure(ofFormat()) });
  });
  document.querySelector("[data-find]").addEventListener("click", () => cm.openSearchPanel(view));
}

const shownRevision = () => document.querySelector("[data-shown-revision]")?.dataset.shownRevision;
const firstRevision = shownRevision();
document.addEventListener("refreshed", () => document.querySelector("#outdated")?.toggleAttribute("hidden", shownRevision() === firstRevision));

// The page is usable before the library has arrived.
if (box) import(box.dataset.library).then(start);

// Forms and controls: inputs, dialogs, errors, and copying to the clipboard.
import { announce, button, element } from "./page.js";
import { inWords } from "./server.js";
import { session } from "./session.js";

/** Attributes of an input for names and other literal text. */
export const LITERAL = { autocomplete: "off", autocapitalize: "none", spellcheck: "false" };

const COPIED_MS = 1500;

/**
 * Opens a dialog with a form. `submit` gets the form's data, and a signal that aborts when the dialog closes. If it throws, the dialog
 * stays open and shows the error.
 */
export function openDialog({ title, content, action, isDangerous = false, submit }) {
  const closed = new AbortController();
  const problem = element("div", { role: "alert" });
  const confirm = element("button", { class: isDangerous ? "danger main" : "main" }, action);
  const form = element("form", {
    onsubmit: async (event) => {
      event.preventDefault();
      problem.replaceChildren();
      confirm.disabled = true;
      try {
        await submit(new FormData(form), closed.signal);
        dialog.close();
      } catch (error) {
        problem.replaceChildren(explained(error));
      } finally {
        confirm.disabled = false;
      }
    },
  },
    element("h2", { id: "dialog-title" }, title),
    content,
    problem,
    element("div", { class: "actions" }, button("Cancel", () => dialog.close(), { autofocus: isDangerous }), confirm));
  const dialog = element("dialog", { "aria-labelledby": "dialog-title", onclose: () => { closed.abort(); dialog.remove(); } }, form);
  document.body.append(dialog);
  dialog.showModal();
}

/**
 * A button for an irreversible action, which it runs only after a confirmation.
 * @param {string} action
 * @param {() => {title: string, content: unknown, submit: () => Promise<void>}} confirmation
 */
export const destructiveButton = (action, confirmation) =>
  button(action, () => openDialog({ ...confirmation(), action, isDangerous: true }), { class: "danger", "aria-haspopup": "dialog" });

/** An input with its label and a hint. */
export function field(label, input, hint) {
  return element("label", { class: "field" }, element("span", {}, label), input, hint && element("small", {}, hint));
}

/** An error as a part of the page. */
export function explained(error) {
  const isDenied = [401, 403].includes(error.status) && error.code !== "local_only";
  return element("p", { class: "problem" }, inWords(error), isDenied && [" ", signInLink("Sign in with another token.")]);
}

/**
 * A link to the sign-in page, which returns to the current page.
 * @param {string} label
 */
export function signInLink(label) {
  const onclick = () => (link.href = `#/sign-in?${new URLSearchParams({ next: location.hash })}`);
  const link = element("a", { href: "#/sign-in", onclick }, label);
  return link;
}

/**
 * A button that copies a text to the clipboard.
 * @param {() => string} text
 * @param {Record<string, unknown>} [attributes]
 */
export function copyButton(text, attributes) {
  const control = button("Copy", async () => {
    control.textContent = (await copy(text())) ? "Copied" : "Copy failed";
    announce(control.textContent);
    setTimeout(() => (control.textContent = "Copy"), COPIED_MS);
  }, attributes);
  return control;
}

/** @param {string} text */
async function copy(text) {
  try {
    await navigator.clipboard.writeText(text);
    return true;
  } catch {
    // Pages on plain HTTP have no Clipboard API, except on localhost.
    const oncopy = (event) => { event.clipboardData.setData("text/plain", text); event.preventDefault(); };
    document.addEventListener("copy", oncopy);
    const isCopied = document.execCommand("copy");
    document.removeEventListener("copy", oncopy);
    return isCopied;
  }
}

/**
 * A curl command that writes to a stream of this node, with a button that copies it.
 * @param {"PUT" | "POST"} method
 * @param {string} path
 * @param {string} type
 * @param {boolean} isJson
 */
export function curlCommand(method, path, type = "application/json", isJson = true) {
  const quoted = (text) => `'${text.replaceAll("'", "'\\''")}'`;
  const command = [
    `curl -X ${method} ${quoted(location.origin + path)}`,
    // The token itself never appears in the page.
    session.hasAccessControl && '-H "Authorization: Bearer $HOLDFAST_TOKEN"',
    `-H ${quoted(`Content-Type: ${type}`)} -d ${quoted(isJson ? '{"text":"hello"}' : "hello")}`,
  ].filter(Boolean).join(" \\\n  ");
  return element("div", { class: "command" }, element("pre", {}, command), copyButton(() => command, { title: "Copy the command" }));
}

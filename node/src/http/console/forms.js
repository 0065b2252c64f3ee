// Forms: inputs, dialogs, and errors with what to do about them.
import { element } from "./page.js";
import { hasToken, inWords, setToken } from "./server.js";

/** Opens a dialog with a form. `submit` gets the form's data; what it throws is shown in the dialog, which stays open then. */
export function openDialog({ title, content, action, isDangerous = false, submit }) {
  const problem = element("div", { role: "alert" });
  const button = element("button", { class: isDangerous ? "danger" : "main" }, action);
  const form = element("form", {
    onsubmit: async (event) => {
      event.preventDefault();
      problem.replaceChildren();
      button.disabled = true;
      try {
        await submit(new FormData(form));
        dialog.close();
      } catch (error) {
        problem.replaceChildren(explained(error));
      } finally {
        button.disabled = false;
      }
    },
  },
    element("h2", { id: "dialog-title" }, title),
    content,
    problem,
    element("div", { class: "actions" },
      element("button", { type: "button", onclick: () => dialog.close() }, "Cancel"),
      button));
  const dialog = element("dialog", { "aria-labelledby": "dialog-title", onclose: () => dialog.remove() }, form);
  document.body.append(dialog);
  dialog.showModal();
}

/** An input with its label and a hint. */
export function field(label, input, hint) {
  return element("label", { class: "field" }, element("span", {}, label), input, hint && element("small", {}, hint));
}

/** An error as a part of the page. If a token would help, it asks for one. */
export function explained(error) {
  if (error.status === 401) return tokenForm(hasToken() ? inWords(error) : "Authentication required.");
  const hint = error.status === 403 && hasToken() && "Sign out to use another token.";
  return element("p", { class: "problem" }, inWords(error), hint && ` ${hint}`);
}

/** Asks for a token. */
function tokenForm(reason) {
  const input = element("input", { type: "password", name: "token", autocomplete: "off", spellcheck: "false", required: true });
  const problem = element("p", { class: "problem", role: "alert", hidden: true },
    "Invalid token: it must consist of printable ASCII characters, without spaces.");
  const use = (event) => {
    event.preventDefault();
    // Dialogs have a form of their own around this.
    event.stopPropagation();
    const token = input.value.trim();
    problem.hidden = /^[\x21-\x7e]+$/.test(token);
    if (!problem.hidden) return;
    input.value = "";
    setToken(token);
  };
  return element("form", { class: "token card", onsubmit: use },
    element("p", {}, reason),
    element("label", { class: "field" }, element("span", {}, "Token"), input,
      element("small", {}, "The token is stored in this tab until you close the tab or sign out.")),
    problem,
    element("button", { class: "main" }, "Sign in"));
}

// The form that appends to a stream.
import { explained, field } from "./forms.js";
import { element } from "./page.js";

/** @type {{path: string, text: string} | undefined} The last unsent text. It survives a sign-in after the token has expired. */
let draft;

/** @param {import("./reader.js").StreamReader} reader */
export function appendForm(reader) {
  const takesJson = reader.isJson;
  const text = element("textarea", {
    rows: 2, spellcheck: "false",
    oninput: () => { problem.replaceChildren(); draft = { path: reader.path, text: text.value }; },
    onkeydown: (event) => { if (event.key === "Enter" && (event.ctrlKey || event.metaKey)) form.requestSubmit(); },
  }, draft?.path === reader.path && draft.text);
  const endsLine = element("input", { type: "checkbox", checked: true });
  const problem = element("div", { role: "alert" });
  const button = element("button", { class: "main" }, "Append");
  const form = element("form", {
    class: "append",
    onsubmit: async (event) => {
      event.preventDefault();
      problem.replaceChildren();
      button.disabled = true;
      try {
        const body = takesJson ? checkedJson(text.value) : text.value + (endsLine.checked ? "\n" : "");
        await reader.write("POST", { headers: { "content-type": reader.type }, body });
        text.value = "";
        draft = undefined;
        problem.replaceChildren(element("p", { class: "note" }, "Appended."));
      } catch (error) {
        problem.replaceChildren(error instanceof SyntaxError ? element("p", { class: "problem" }, error.message) : explained(error));
      } finally {
        button.disabled = false;
      }
    },
  },
    field(takesJson ? "Append JSON" : "Append text", text, takesJson && "Each element of an array is appended as a separate message."),
    problem,
    element("div", { class: "actions" },
      !takesJson && element("label", {}, endsLine, " Add a trailing newline"),
      button));
  return form;
}

/** A text that is JSON. The browser says where it is not. */
function checkedJson(text) {
  if (!text.trim()) throw new SyntaxError("Enter a JSON value to append.");
  try {
    JSON.parse(text);
  } catch (error) {
    throw new SyntaxError(`Invalid JSON: ${error.message}.`, { cause: error });
  }
  return text;
}

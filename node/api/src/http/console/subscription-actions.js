// The buttons of a subscription's page: pause, resume, retry and skip.
import { explained, openDialog } from "./forms.js";
import { announce, element, userText } from "./page.js";
import { send } from "./server.js";

/** @typedef {"pause" | "resume" | "retry" | "skip"} Action */

/** @type {Record<string, string>} */
const RESULTS = { pause: "Paused.", resume: "Resumed.", retry: "Retrying.", seek: "Skipped." };

/**
 * It has no listener of its own, because `update` reuses it for other streams.
 * @param {Action} action
 * @param {string} label
 * @param {string} [stream]
 */
export const actionButton = (action, label, stream) => element("button", {
  type: "button", "data-action": action, "data-stream": stream, "aria-label": stream && `${label} ${stream}`,
}, label);

/**
 * Handles the action buttons inside an element. Returns the element that shows their errors.
 * @param {HTMLElement} container
 * @param {string} path The path of the subscription.
 */
export function handleActions(container, path) {
  const problem = element("div", { role: "alert" });
  /**
   * @param {string} route
   * @param {object} body
   */
  async function post(route, body) {
    const headers = { "content-type": "application/json" };
    await send("POST", `${path}/${route}`, { headers, body: JSON.stringify(body) });
    announce(RESULTS[route]);
  }
  container.addEventListener("click", ({ target }) => {
    const { action, stream } = /** @type {HTMLElement} */ (target).dataset;
    if (!action) return;
    problem.replaceChildren();
    if (action === "skip") {
      openDialog({
        title: "Skip the pending data?",
        content: element("p", {}, "No worker will get the pending data of ", userText(stream), ". It stays in the stream."),
        action: "Skip",
        isDangerous: true,
        submit: () => post("seek", { stream, offset: "now" }),
      });
      return;
    }
    post(action, stream ? { streams: [stream] } : {}).catch((error) => {
      problem.replaceChildren(explained(error));
      problem.scrollIntoView({ block: "nearest" });
    });
  });
  return problem;
}

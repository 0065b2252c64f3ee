// The sign-in page, and the account in the page header.
import { explained, field, signInLink } from "./forms.js";
import { button, element, fill, userText } from "./page.js";
import { hasToken, inWords, PERMISSIONS_PATH, send, setToken } from "./server.js";
import { mayAnywhere, refreshSession, session, signOut } from "./session.js";

const WRITE_RIGHTS = ["append", "create", "delete"];

/**
 * Asks for a token, and stores it if the node accepts it.
 * @param {HTMLElement} view
 * @param {string[]} names
 * @param {URLSearchParams} query `next` is the page to return to.
 */
export function showSignIn(view, names, query) {
  if (session.rejection?.code === "local_only") {
    // Such a node ignores tokens.
    document.title = "Local node · Holdfast";
    view.append(element("h1", {}, "This node serves only its own machine"), explained(session.rejection));
    return;
  }
  document.title = "Sign in · Holdfast";
  if (!session.hasAccessControl) {
    view.append(element("h1", {}, "Sign in"), element("p", {}, "This node has no access rules, so it needs no token."));
    return;
  }
  const input = element("input", { type: "password", name: "token", autocomplete: "off", spellcheck: "false", required: true });
  const problem = element("p", { class: "problem", role: "alert" }, hasToken() && session.rejection && inWords(session.rejection));
  const onsubmit = async (event) => {
    event.preventDefault();
    const token = input.value.trim();
    if (!/^[\x21-\x7e]+$/.test(token)) {
      problem.textContent = "Invalid token: it must consist of printable ASCII characters, without spaces.";
      return;
    }
    try {
      await send("GET", PERMISSIONS_PATH, { token, accepts: [404] });
    } catch (error) {
      problem.textContent = inWords(error);
      return;
    }
    setToken(token);
    await refreshSession();
    if (location.hash.startsWith("#/sign-in")) {
      const next = query.get("next") ?? "";
      location.hash = /^#\/(?!sign-in)/.test(next) ? next : "#/";
    }
  };
  view.append(element("form", { class: "sign-in card", onsubmit },
    element("h1", {}, "Sign in"),
    element("p", {}, "Enter an access token or a JSON Web Token."),
    field("Token", input, "The token is stored in this tab until you close the tab or sign out."),
    problem,
    element("button", { class: "main" }, "Sign in"),
    element("p", { class: "note" }, "An administrator creates tokens with ", element("code", {}, "holdfast token create"), ".")));
  input.focus();
}

/**
 * Shows who is signed in.
 * @param {HTMLElement} place
 */
export function showAccount(place) {
  if (!session.isKnown) {
    place.replaceChildren();
    return;
  }
  const isReadOnly = !session.rejection && !WRITE_RIGHTS.some((right) => mayAnywhere(right));
  fill(place,
    session.name !== undefined && element("span", { class: "user", title: session.permissions.join("\n") }, userText(session.name)),
    isReadOnly && element("span", { class: "tag" }, "read-only"),
    hasToken() ? button("Sign out", signOut, { class: "quiet" }) : session.hasAccessControl && !session.rejection && signInLink("Sign in"));
}

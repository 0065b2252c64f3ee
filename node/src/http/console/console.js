// The console: shows what the page's address (the part after `#`) names, and what requests wait for.
import { showBucket, showBuckets } from "./buckets.js";
import { showCluster } from "./cluster.js";
import { explained } from "./forms.js";
import { announce, element } from "./page.js";
import { keepRates, showRates } from "./rates.js";
import { events, hasToken, setToken, trouble } from "./server.js";
import { showStream } from "./stream.js";

/** Views get an element to fill, the names and the query of the address, and a signal that ends them. */
const VIEWS = { "": showBuckets, bucket: showBucket, stream: showStream, cluster: showCluster, rates: showRates };

const main = document.querySelector("#main");
const signOut = document.querySelector("#sign-out");
let ended = new AbortController();

async function open() {
  ended.abort(new DOMException("the page shows something else now", "AbortError"));
  ended = new AbortController();
  const { signal } = ended;
  const view = element("div");
  main.replaceChildren(view);
  try {
    const [path, query] = location.hash.replace(/^#\/?/, "").split("?");
    const [name, ...names] = path.split("/").map(decodeURIComponent);
    markSection(name);
    if (!Object.hasOwn(VIEWS, name)) throw new URIError("unknown");
    await VIEWS[name](view, names, new URLSearchParams(query), signal);
  } catch (error) {
    if (signal.aborted) return;
    const problem = error instanceof URIError
      ? element("p", { class: "problem" }, "Page not found. ", element("a", { href: "#/" }, "See all streams."))
      : explained(error);
    // What the view has shown so far stays, such as its heading.
    view.append(problem);
    if (!(error instanceof URIError) && error.status === undefined) console.error(error);
  }
}

function markSection(name) {
  const section = ["cluster", "rates"].includes(name) ? `#/${name}` : "#/";
  for (const link of document.querySelectorAll("nav a")) {
    if (link.getAttribute("href") === section) link.setAttribute("aria-current", "page");
    else link.removeAttribute("aria-current");
  }
}

window.addEventListener("hashchange", () => {
  open();
  main.focus({ preventScroll: true });
  window.scrollTo(0, 0);
});

document.querySelector(".skip").addEventListener("click", (event) => {
  // The address says what is shown, so it can't name a place on the page.
  event.preventDefault();
  main.focus();
});

signOut.addEventListener("click", () => setToken(undefined));

events.addEventListener("token", () => {
  signOut.hidden = !hasToken();
  const isTyping = document.querySelector("dialog") || [...document.querySelectorAll("main textarea")].some((area) => area.value);
  if (hasToken() && isTyping) {
    for (const form of document.querySelectorAll("form.token")) form.replaceWith(element("p", {}, "Signed in. Submit the form again."));
    return;
  }
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  announce(hasToken() ? "Signed in." : "Signed out.");
  open();
});

events.addEventListener("trouble", () => {
  const place = document.querySelector("#trouble");
  const text = trouble();
  if (!text && !place.hidden) announce("Reconnected.");
  place.hidden = !text;
  place.textContent = text ? `${text} Retrying automatically.` : "";
});

signOut.hidden = !hasToken();
keepRates();
open();

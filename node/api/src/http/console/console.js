// The entry point: shows the view that the URL's fragment names, and the state of the session and the connection.
import { showBucket, showStreams } from "./buckets.js";
import { showCluster } from "./cluster.js";
import { explained } from "./forms.js";
import { watchHealth } from "./health.js";
import { announce, element } from "./page.js";
import { keepRates, showRates } from "./rates.js";
import { events, Refused, trouble } from "./server.js";
import { may, refreshSession, session, sessionEvents } from "./session.js";
import { showAccount, showSignIn } from "./signin.js";
import { showStream } from "./stream.js";
import { showSubscriptions } from "./subscriptions.js";

/** A view gets an element to fill, the path segments and the query of the fragment, and a signal that aborts when it is replaced. */
const VIEWS = {
  "": showStreams, bucket: showBucket, stream: showStream, subscriptions: showSubscriptions, cluster: showCluster, rates: showRates,
  "sign-in": showSignIn,
};

const main = document.querySelector("#main");
const sections = [...document.querySelectorAll("nav a")];
let ended = new AbortController();

async function open() {
  ended.abort();
  ended = new AbortController();
  const { signal } = ended;
  for (const dialog of document.querySelectorAll("dialog")) dialog.close();
  const view = element("div");
  main.replaceChildren(view);
  if (!session.isKnown) {
    markSection("sign-in");
    return;
  }
  try {
    const [, path, query] = location.hash.match(/^#?\/?([^?]*)\??(.*)$/s);
    // The fragment stays as it is, so that its page opens after the sign-in.
    const [name, ...names] = session.rejection ? ["sign-in"] : path.split("/").map(decodeURIComponent);
    const right = markSection(name)?.dataset.right;
    if (!Object.hasOwn(VIEWS, name)) throw new URIError("unknown");
    if (right && !may(right)) throw new Refused(403, "forbidden", `this page requires the permission ${right}`);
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

/** Shows the sections that the session may open. Marks and returns the link to that of a view. */
function markSection(name) {
  const current = name === "sign-in" ? undefined : sections.find((link) => link.hash === `#/${name}`) ?? sections[0];
  for (const link of sections) {
    const { right } = link.dataset;
    link.hidden = right ? !may(right) : session.rejection !== undefined;
    link.ariaCurrent = link === current ? "page" : null;
  }
  return current;
}

document.querySelector(".skip").addEventListener("click", (event) => {
  // The fragment names the view, so it cannot name a place on the page.
  event.preventDefault();
  main.focus();
});

events.addEventListener("trouble", () => {
  const place = document.querySelector("#trouble");
  const text = trouble();
  if (!text && !place.hidden) announce("Reconnected.");
  place.hidden = !text;
  place.textContent = text ? `${text} Retrying automatically.` : "";
});

// The token may have expired or lost a permission.
events.addEventListener("denied", refreshSession);

sessionEvents.addEventListener("change", () => {
  showAccount(document.querySelector("#account"));
  open();
});

await refreshSession();
window.addEventListener("hashchange", () => {
  main.focus({ preventScroll: true });
  window.scrollTo(0, 0);
  open();
});
watchHealth(document.querySelector("#health"));
keepRates();

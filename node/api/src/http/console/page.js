// Parts of pages: elements, addresses, and numbers and times as people read them.

/** An element with attributes, listeners (`onclick`) and children. Strings become text, never markup. */
export function element(name, attributes = {}, ...children) {
  return filled(document.createElement(name), attributes, children);
}

/** The same for an element of a drawing (SVG). */
export function shape(name, attributes = {}, ...children) {
  return filled(document.createElementNS("http://www.w3.org/2000/svg", name), attributes, children);
}

function filled(node, attributes, children) {
  for (const [key, value] of Object.entries(attributes)) {
    if (typeof value === "function") node.addEventListener(key.slice(2), value);
    else if (value !== undefined && value !== false) node.setAttribute(key, value === true ? "" : value);
  }
  node.append(...children.flat(Infinity).filter((child) => child !== undefined && child !== null && child !== false));
  return node;
}

/** Changes the children of `shown` to those of `wanted`. Elements that stay are kept, and with them focus, selection and open details. */
export function update(shown, wanted) {
  const before = [...shown.childNodes];
  [...wanted.childNodes].forEach((node, at) => {
    const old = before[at];
    if (!old) shown.append(node);
    else if (old.nodeName !== node.nodeName) old.replaceWith(node);
    else if (node.nodeType === Node.TEXT_NODE) {
      if (old.data !== node.data) old.data = node.data;
    } else {
      for (const { name } of [...old.attributes]) if (name !== "open" && !node.hasAttribute(name)) old.removeAttribute(name);
      for (const { name, value } of node.attributes) if (old.getAttribute(name) !== value) old.setAttribute(name, value);
      update(old, node);
    }
  });
  for (const old of before.slice(wanted.childNodes.length)) old.remove();
}

/** Replaces the children of an element. Accepts what `element` accepts as children. */
export function fill(node, ...children) {
  node.replaceChildren();
  filled(node, {}, children);
}

/** A button that submits no form. */
export const button = (label, onclick, attributes = {}) => element("button", { type: "button", onclick, ...attributes }, label);

/**
 * Escapes bidirectional control characters, with which a name can look like another.
 * @param {string} text
 */
export const escapeBidi = (text) =>
  text.replace(/\p{Bidi_Control}/gu, (control) => `\\u${control.charCodeAt(0).toString(16).padStart(4, "0")}`);

/** A name that users chose. Its writing direction has no effect on the text around it. */
export const userText = (text) => element("bdi", {}, escapeBidi(text));

/**
 * A table. Where it is too wide, it scrolls, or `stacks` its cells. A column is a heading, or
 * `[heading, class, sorting]`, with the class of its cells. A click on the heading calls `sorting.select`, and
 * `sorting.order` is set while the rows are sorted by the column.
 */
export function table(caption, columns, rows, stacks = false) {
  const [headings, classes] = [columns.map((column) => [column].flat()[0]), columns.map((column) => [column].flat()[1])];
  const head = headings.map((heading, at) => {
    const [, , sorting] = [columns[at]].flat();
    return element("th", { class: classes[at], scope: "col", "aria-sort": sorting?.order },
      sorting ? button(heading, sorting.select) : heading);
  });
  const body = rows.map((row) => element("tr", {},
    row.map((content, at) => element("td", { class: classes[at], "data-label": headings[at] }, element("div", {}, content)))));
  return element("div", { class: stacks ? "wide stacks" : "wide" },
    element("table", {},
      element("caption", { class: "unseen" }, caption), element("thead", {}, element("tr", {}, head)), element("tbody", {}, body)));
}

/** The address at which this page shows something, such as `#/stream/chat/room`. */
export const pageOf = (...names) => `#/${names.map(encodeURIComponent).join("/")}`;

/** The node's path of a stream. */
export function pathOf(bucket, stream) {
  return `/v1/stream/${encodeURIComponent(bucket)}/${stream.split("/").map(encodeURIComponent).join("/")}`;
}

/** Changes the query of the page's address, so that reloading and sharing it shows the same. */
export function remember(values) {
  const query = new URLSearchParams(Object.entries(values).filter(([, value]) => value !== undefined && value !== ""));
  const [path] = location.hash.split("?");
  history.replaceState(null, "", `${path || "#/"}${query.size ? `?${query}` : ""}`);
}

/** Tells users of screen readers what changed. */
export function announce(text) {
  const announcer = document.querySelector("#announcer");
  // The same text a second time is only read if it was away.
  announcer.textContent = "";
  setTimeout(() => (announcer.textContent = text), 50);
}

const numbers = new Intl.NumberFormat("en", { maximumFractionDigits: 0 });
const smallNumbers = new Intl.NumberFormat("en", { maximumSignificantDigits: 2 });

/** 1,234 */
export const count = (number) => numbers.format(number);

/** "1 stream", "2 streams" */
export const counted = (number, word) => `${count(number)} ${word}${number === 1 ? "" : "s"}`;

/** 1,234, 1.2 or 0.012 */
export const rounded = (number) => (number < 10 ? smallNumbers : numbers).format(number);

/** "1.5 MiB" */
export function size(bytes) {
  const units = ["", "KiB", "MiB", "GiB", "TiB", "PiB"];
  let unit = 0;
  for (; bytes >= 1024 && unit < units.length - 1; unit++) bytes /= 1024;
  return unit ? `${rounded(bytes)} ${units[unit]}` : counted(Math.round(bytes), "byte");
}

/** "3 minutes" */
export function duration(seconds) {
  for (const [length, word] of [[86400, "day"], [3600, "hour"], [60, "minute"]]) {
    if (seconds >= length) return counted(Math.floor(seconds / length), word);
  }
  return counted(Math.floor(seconds), "second");
}

/** How long ago a time was, with the time itself on hover. */
export function ago(milliseconds) {
  const seconds = (Date.now() - milliseconds) / 1000;
  const time = new Date(milliseconds);
  return element("time", { datetime: time.toISOString(), title: localTime(milliseconds) },
    seconds < 5 ? "just now" : `${duration(seconds)} ago`);
}

/**
 * A time in the browser's time zone, such as "2026-12-01T08:15:02.114+01:00". It is RFC 3339 without a space, so that it can
 * be pasted into a command.
 * @param {number} milliseconds
 */
export function localTime(milliseconds) {
  const offsetMs = -60_000 * Math.round(new Date(milliseconds).getTimezoneOffset());
  const zone = `${offsetMs < 0 ? "-" : "+"}${new Date(Math.abs(offsetMs)).toISOString().slice(11, 16)}`;
  return new Date(milliseconds + offsetMs).toISOString().replace("Z", offsetMs ? zone : "Z");
}

/**
 * A time that one click selects.
 * @param {number} milliseconds
 */
export function exactTime(milliseconds) {
  return element("time", { class: "exact" }, localTime(milliseconds));
}

/** @param {string} text */
export const capital = (text) => text.charAt(0).toUpperCase() + text.slice(1);

/**
 * Waits for one event. Rejects if the signal aborts first.
 * @param {EventTarget} target
 * @param {string} name
 * @param {AbortSignal} [signal]
 */
export function nextEvent(target, name, signal) {
  return new Promise((done, failed) => {
    signal?.throwIfAborted();
    const abort = () => failed(signal.reason);
    signal?.addEventListener("abort", abort, { once: true });
    target.addEventListener(name, () => { signal?.removeEventListener("abort", abort); done(); }, { once: true, signal });
  });
}

/** Waits. Rejects if the signal aborts first. */
export function pause(milliseconds, signal) {
  const timer = new EventTarget();
  setTimeout(() => timer.dispatchEvent(new Event("elapsed")), milliseconds);
  return nextEvent(timer, "elapsed", signal);
}

/** Waits until the page is visible. */
export async function untilVisible(signal) {
  while (document.hidden) await nextEvent(document, "visibilitychange", signal);
}

// Rates of the last minutes, drawn from the node's metrics. They are only kept in this page.
import { duration, element, nextEvent, pause, rounded, shape, size, untilVisible, update } from "./page.js";
import { get } from "./server.js";
import { may, sessionEvents } from "./session.js";

const PAUSE_MS = 3000;
const WINDOW_MS = 5 * 60_000;
const WINDOW_MIN_MS = 60_000;
/** Between samples that are farther apart, as after a pause of the page, no line is drawn. */
const GAP_MS = 4 * PAUSE_MS;

const samples = [];
const changes = new EventTarget();
let refusal;

sessionEvents.addEventListener("change", () => {
  samples.length = 0;
  refusal = undefined;
});

/** Reads the metrics every few seconds, while the page is visible. */
export async function keepRates() {
  for (;;) {
    await untilVisible();
    while (!may("metrics")) await nextEvent(sessionEvents, "change");
    try {
      const { body } = await get("/metrics", { as: "text" });
      samples.push({ at: Date.now(), ...read(body) });
      while (samples[0].at < Date.now() - WINDOW_MS - GAP_MS) samples.shift();
      refusal = undefined;
    } catch (error) {
      refusal = error;
    }
    changes.dispatchEvent(new Event("sample"));
    await pause(PAUSE_MS);
  }
}

/** What the charts need of the metrics. */
function read(text) {
  const sample = { requests: 0, failed: 0, appends: 0, bytes: 0, readers: 0, write: new Map(), read: new Map() };
  for (const [, name, labels = "", digits] of text.matchAll(/^(holdfast_\w+)(?:\{(.*)\})? (\S+)$/gm)) {
    const value = Number(digits);
    const label = (key) => labels.match(`${key}="([^"]*)"`)?.[1];
    if (name === "holdfast_http_requests_total") {
      sample.requests += value;
      if (Number(label("status")) >= 400) sample.failed += value;
    } else if (name === "holdfast_http_first_byte_seconds_bucket") {
      sample[label("errand")]?.set(Number(label("le").replace("+Inf", "Infinity")), value);
    } else if (name === "holdfast_http_appends_total") sample.appends = value;
    else if (name === "holdfast_journal_bytes_total") sample.bytes = value;
    else if (name === "holdfast_live_readers") sample.readers = value;
  }
  return sample;
}

/** How much a counter grew each second. It begins anew when the node restarts. */
const perSecond = (name) => (before, after) =>
  after[name] < before[name] ? undefined : (1000 * (after[name] - before[name])) / (after.at - before.at);

/** The time in which this share of requests was answered, between two samples, as far as the buckets tell. */
const latency = (errand, share) => (before, after) => {
  const buckets = [...after[errand]].map(([limit, requests]) => [limit, requests - (before[errand].get(limit) ?? 0)]);
  const all = buckets.at(-1)?.[1];
  if (!(all > 0)) return undefined;
  let [lower, fewer] = [0, 0];
  for (const [limit, requests] of buckets) {
    if (requests >= share * all) return limit === Infinity ? lower : lower + ((limit - lower) * (share * all - fewer)) / (requests - fewer);
    [lower, fewer] = [limit, requests];
  }
  return undefined;
};

const each = (unit) => (value) => `${rounded(value)}${unit}`;
/** The time that the charts show: as much as is known. */
const shownTime = () => Math.min(WINDOW_MS, Math.max(WINDOW_MIN_MS, samples.length < 2 ? 0 : samples.at(-1).at - samples[1].at));

const milliseconds = (seconds) => `${rounded(1000 * seconds)} ms`;

const CHARTS = [
  { title: "Requests", lines: { all: perSecond("requests"), errors: perSecond("failed") }, format: each("/s") },
  { title: "Appends", lines: { appends: perSecond("appends") }, format: each("/s") },
  { title: "Journal writes", lines: { bytes: perSecond("bytes") }, format: (value) => `${size(value)}/s`, base: 1024 },
  { title: "Live readers", lines: { readers: (before, after) => after.readers }, format: each("") },
  { title: "Write latency", lines: { median: latency("write", 0.5), p99: latency("write", 0.99) }, format: milliseconds },
  { title: "Read latency", lines: { median: latency("read", 0.5), p99: latency("read", 0.99) }, format: milliseconds },
];

/** The charts. */
export async function showRates(view, names, query, signal) {
  document.title = "Rates · Holdfast";
  const charts = CHARTS.map((chart) => new Chart(chart));
  const intro = element("p", { class: "note" });
  const grid = element("div", { class: "charts" }, charts.map(({ element }) => element));
  view.append(element("h1", {}, "Rates"), intro, grid);
  await new Promise((done, failed) => {
    const draw = () => {
      if (refusal) {
        grid.remove();
        return failed(refusal);
      }
      intro.textContent = samples.length < 2
        ? "Collecting samples…"
        : `Metrics of this node for the last ${duration(WINDOW_MS / 1000)}, sampled while the console is open.`;
      for (const chart of charts) chart.draw();
    };
    changes.addEventListener("sample", draw, { signal });
    signal.addEventListener("abort", () => done());
    draw();
  });
}

/** A chart of one or two lines. Under the pointer it tells the values of that time. */
class Chart {
  constructor({ title, lines, format, base }) {
    Object.assign(this, { title, lines, format, base });
    this.values = element("p", { class: "values" });
    this.top = element("span", { class: "top" });
    this.drawing = shape("svg", { viewBox: "0 0 300 100", preserveAspectRatio: "none", role: "img" });
    const plot = element("div", {
      class: "plot",
      onpointermove: ({ clientX }) => {
        const { left, width } = plot.getBoundingClientRect();
        this.pointed = Math.min(1, Math.max(0, (clientX - left) / width));
        this.draw();
      },
      onpointerleave: () => { this.pointed = undefined; this.draw(); },
    }, this.drawing, this.top);
    this.begin = element("span");
    this.element = element("figure", { class: "card" }, element("figcaption", {}, element("h2", {}, title), this.values), plot,
      element("p", { class: "axis" }, this.begin, element("span", {}, "now")));
  }

  draw() {
    const now = samples.at(-1)?.at ?? 0;
    const time = shownTime();
    this.begin.textContent = `${duration(Math.round(time / 1000))} ago`;
    const points = samples.slice(1).map((after, at) => {
      const before = samples[at];
      const isNear = after.at - before.at < GAP_MS;
      return {
        x: 300 * (1 - (now - after.at) / time),
        values: Object.values(this.lines).map((line) => (isNear ? line(before, after) : undefined)),
      };
    }).filter(({ x }) => x >= 0);
    const highest = Math.max(0, ...points.flatMap(({ values }) => values.filter((value) => value !== undefined)));
    const top = roundUp(highest, this.base);
    this.top.textContent = highest ? this.format(top) : "";

    const at = this.pointed === undefined ? points.length - 1 : nearest(points, 300 * this.pointed);
    const shown = points[at];
    const names = Object.keys(this.lines);
    const texts = names.map((name, line) => {
      const value = shown?.values[line];
      return [names.length > 1 && `${name} `, element("strong", {}, value === undefined ? "–" : this.format(value))];
    });
    update(this.values, element("p", {}, texts.map((text, line) => element("span", { class: `line${line}` }, text))));
    this.drawing.setAttribute("aria-label", `${this.title}: ${this.values.textContent || "no data"}; maximum ${this.format(highest)}`);
    update(this.drawing, shape("svg", {},
      names.map((_, line) => shape("path", { class: `line${line}`, d: path(points, line, top) })),
      this.pointed !== undefined && shown && shape("path", { class: "pointer", d: `M${shown.x} 0V100` })));
  }
}

function nearest(points, x) {
  const distances = points.map((point) => Math.abs(point.x - x));
  return distances.indexOf(Math.min(...distances));
}

/** The line through the points, with gaps where there is no value. */
function path(points, line, top) {
  let isDrawing = false;
  return points.map(({ x, values }) => {
    const value = values[line];
    if (value === undefined) {
      isDrawing = false;
      return "";
    }
    const place = `${x.toFixed(1)} ${(98 - (94 * value) / (top || 1)).toFixed(1)}`;
    // A line of no length shows a single value as a dot.
    const step = isDrawing ? `L${place}` : `M${place}L${place}`;
    isDrawing = true;
    return step;
  }).join("");
}

/** The next number of the kind 1, 2, 5, 10, 20 ...; of bytes, in their unit. */
function roundUp(value, base) {
  if (!value) return 0;
  if (base && value >= base) return base * roundUp(value / base, base);
  const power = 10 ** Math.floor(Math.log10(value));
  return [1, 2, 5, 10].find((step) => step * power >= value) * power;
}

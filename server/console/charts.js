// The charts of a member's rates over the last hour.

import { box, muted, tile } from "./dom.js";
import { number } from "./format.js";

/**
 * @typedef {Record<string, number | string | undefined>} Sample Counters, and their `age_ms`.
 * @typedef {{ageMs: number, value: number}} Point
 */

const SYNC = "etcd_disk_wal_fsync_duration_seconds";
const HOUR_MS = 3_600_000;
const SPANS_MINUTES = [2, 10, 30, 60];

/** @type {Record<string, (rate: (name: string) => number) => number>} */
const CHARTS = {
  "Writes / s": (rate) => rate("writes"),
  "Reads / s": (rate) => rate("reads"),
  "Watch events / s": (rate) => rate("watch_events"),
  "Mean log sync, ms": (rate) => rate("sync_us") / 1000 / (rate("syncs") || 1),
};

/** @type {(sample: Sample, name: string) => number} */
const read = (sample, name) => Number(sample[name] ?? 0);

/**
 * Returns a function that draws the charts. Without the member's history, which needs the root role,
 * the charts show the scrapes since the page was opened.
 * @returns {(now: import("./api.js").Metrics, history?: Sample[]) => HTMLElement}
 */
export function rateCharts() {
  /** @type {Record<string, number>[]} */
  let scrapes = [];
  return (now, history) => {
    const atMs = performance.now();
    scrapes = scrapes.filter((scrape) => atMs - scrape.atMs < HOUR_MS);
    scrapes.push({
      atMs,
      writes: now("etcd_mvcc_put_total") + now("etcd_mvcc_delete_total"),
      reads: now("etcd_mvcc_range_total"),
      watch_events: now("etcd_debugging_mvcc_events_total"),
      syncs: now(`${SYNC}_count`),
      sync_us: now(`${SYNC}_sum`) * 1e6,
    });
    const own = scrapes.map((scrape) => ({ ...scrape, age_ms: atMs - scrape.atMs }));
    // A sample just before the current one would turn a few calls into a high rate.
    const samples = history?.filter((it) => it === history.at(-1) || read(it, "age_ms") > 2000);
    const tiles = Object.keys(CHARTS).map((title) => {
      const [latest] = toPoints(own.slice(-2), title);
      return tile(title, latest ? number(latest.value) : "–", chart(toPoints(samples ?? own, title)));
    });
    return box("tiles", ...tiles);
  };
}

/** @type {(samples: Sample[], title: string) => Point[]} */
function toPoints(samples, title) {
  return samples.slice(1).flatMap((sample, at) => {
    const ages = [samples[at], sample].map((it) => read(it, "age_ms"));
    const seconds = Math.max(1, ages[0] - ages[1]) / 1000;
    // A restart resets the counters.
    const value = CHARTS[title]((name) => Math.max(0, read(sample, name) - read(samples[at], name)) / seconds);
    return ages.map((ageMs) => ({ ageMs, value }));
  });
}

/** @type {(tag: string, attributes: Record<string, string>) => Element} */
function shape(tag, attributes) {
  const node = document.createElementNS("http://www.w3.org/2000/svg", tag);
  for (const [name, value] of Object.entries(attributes)) node.setAttribute(name, value);
  return node;
}

/** @type {(points: Point[]) => HTMLElement} */
function chart(points) {
  const oldestMs = points[0]?.ageMs ?? 0;
  const minutes = SPANS_MINUTES.find((span) => span * 60_000 >= oldestMs) ?? 60;
  const highest = Math.max(1, ...points.map(({ value }) => value));
  const power = 10 ** Math.floor(Math.log10(highest));
  const top = power * ([1, 2, 4, 6].find((step) => step * power >= highest) ?? 10);
  const x = (/** @type {number} */ ageMs) => 100 - ageMs / (minutes * 600);
  const line = points.map(({ ageMs, value }) => `${x(ageMs)},${100 - (100 * value) / top}`).join(" ");
  const plot = shape("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none" });
  plot.append(
    shape("path", { d: "M0 0H100M0 50H100M50 0V100" }),
    shape("polygon", { points: `${x(oldestMs)},100 ${line} 100,100` }),
    shape("polyline", { points: line }),
  );
  const values = [top, top / 2, 0].map((it) => muted(it.toLocaleString("en", { notation: "compact" })));
  const times = [`−${minutes} min`, `−${minutes / 2}`, "now"].map(muted);
  return box("chart", box("y-axis", ...values), plot, box("x-axis", ...times));
}

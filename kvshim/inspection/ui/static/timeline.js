// How far back the page can see, and the slider over a histogram of the changes.

import { Part } from "./api.js";
import { whichChanges, SPANS, spanOf, windowNotices } from "./changes.js";
import { byId, fill, h, notice, sentence } from "./dom.js";
import { ago, moment, plural, time, utc } from "./format.js";
import { go, NEWEST, route, segments, when } from "./route.js";

const TICKS = 4;

let isDemo = false;
let drawn = null;

const reachPart = new Part(byId("reach-notes"), "reach", drawReach);
const part = new Part(byId("timeline"), "activity", draw);

export function showReach(about) {
  isDemo = about.is_demo;
  return reachPart.show({});
}

export async function showTimeline(now) {
  await part.show(whichChanges(now));
  // A damaged file of the backups is noticed only when it is read. `reach` then says why.
  if (part.answer?.window.gaps.length > reachPart.answer?.gaps.length) {
    reachPart.forget();
    await reachPart.show({});
  }
}

/** Moves the slider by some of the bars on the screen, even while others are loading. */
export function step(bars) {
  if (!drawn?.slider.isConnected) return;
  const { activity, slider } = drawn;
  slider.value = Number(slider.value) + bars;
  choose(activity, Number(slider.value));
}

function drawReach({ origin, oldest, newest, gaps, notes }) {
  const since = oldest.time_ms === null ? moment(oldest) : `${moment(oldest)} (${ago(oldest.time_ms)})`;
  const back = oldest.revision === 1 ? "the first write" : since;
  fill(byId("reach"), `History goes back to ${back}, from ${origin}`);
  const [last, first] = gaps.at(-1) ?? [];
  fill(reachPart.element,
    last && notice("warning",
      `History has ${gaps.length > 1 ? `${gaps.length} gaps, the latest` : "a gap"} `,
      `from ${moment(last)} to ${moment(first)}.`),
    !isDemo && notes.map((note) => notice("info", sentence(note))));

  const current = spanOf(route());
  const kept = newest.time_ms === null ? 0 : (newest.time_ms - (oldest.time_ms ?? 0)) / 1000;
  const offered = Object.keys(SPANS).filter((name) => SPANS[name] < kept || (kept && name === current));
  const choices = [...new Set([...offered, "all"])].map((name) =>
    [name === "all" ? "All" : name, { span: name, ...NEWEST }, name === current || !offered.length]);
  fill(byId("spans"), segments(choices));
}

/** The time or revision at the end of a bar, counted from 1. */
const positionOf = ({ start, end, changes }, bar) =>
  Math.floor(start + ((end - start) * bar) / changes.length);

const labelOf = (activity, position) => (activity.by_time ? time(position) : `revision ${position}`);

function choose(activity, bar) {
  const position = positionOf(activity, bar);
  if (bar >= activity.changes.length) go(NEWEST);
  else if (activity.by_time) go({ at: utc(position), revision: null });
  else go({ at: null, revision: position });
}

function draw(activity) {
  if (drawn?.activity !== activity || !drawn.slider.isConnected) build(activity);
  const { at, revision } = when(route());
  const { start, end, changes } = activity;
  const position = Number(activity.by_time ? at : revision);
  const bar = position ? Math.round(((position - start) * changes.length) / (end - start || 1)) : Infinity;
  drawn.slider.value = Math.min(bar, changes.length);
  mark(activity, Number(drawn.slider.value));
}

function build(activity) {
  const { changes, deletions, start, end, window: period } = activity;
  const most = Math.max(1, ...changes);
  const bars = changes.map((number, index) =>
    h("span.column", { "--part": Math.sqrt(number / most), "--deleted": number && deletions[index] / number }));
  const fraction = (at) => ((activity.by_time ? at.time_ms : at.revision) - start) / (end - start);
  const gaps = period.gaps.map(([last, first]) =>
    h("span.gap", { "--from": Math.max(0, fraction(last)), "--to": fraction(first) }));
  const slider = h("input", {
    id: "slider", "data-id": "slider", type: "range", min: 1, max: changes.length, "--bars": changes.length,
    "aria-label": "Show changes up to",
    oninput: () => mark(activity, Number(slider.value)),
    onchange: () => choose(activity, Number(slider.value)),
  });
  const cursor = h("span.cursor", null, h("span.flag"));
  const ticks = Array.from({ length: TICKS + 1 }, (_, tick) =>
    labelOf(activity, positionOf(activity, (changes.length * tick) / TICKS)));
  drawn = { activity, slider, bars, cursor };
  fill(part.element,
    h("div.plot", null, h("div.columns", null, bars), gaps, slider, cursor),
    h("div.ticks", null, ticks.map((text, index) => h("span", null, text !== ticks[index - 1] && text))),
    activity.has_status && !route().status && h("p.edge.muted", null,
      "The bars include status updates. To leave them out, choose a shorter period or fewer objects."),
    windowNotices({ ...period, gaps: [] }));
}

function mark(activity, bar) {
  const { slider, bars, cursor } = drawn;
  const [number, deleted] = [activity.changes[bar - 1], activity.deletions[bar - 1]];
  const counted = number ? ` · ${plural(number, "write")}${deleted ? `, ${deleted} deleted` : ""}` : "";
  const text = bar === bars.length ? "Newest" : labelOf(activity, positionOf(activity, bar)) + counted;
  bars.forEach((each, index) => each.classList.toggle("later", index >= bar));
  cursor.style.setProperty("--at", bar / bars.length);
  cursor.firstChild.textContent = text;
  slider.setAttribute("aria-valuetext", text);
}

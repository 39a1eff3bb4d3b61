// What is big and what is busy: two bar charts. A row narrows the page, or opens its object.

import { Part } from "./api.js";
import { whichChanges, windowNotices } from "./changes.js";
import { byId, fill, h } from "./dom.js";
import { bytes, count, duration, moment, plural, rate } from "./format.js";
import { link, route, segments, when } from "./route.js";

const ROWS = 6;
const GROUPS = { resource: "Resources", namespace: "Namespaces", key: "Objects" };
const UNNAMED = { resource: "other keys", namespace: "no namespace", key: "empty key" };

const part = new Part(byId("usage"), "usage", draw);

const grouping = ({ by, resource, q }) => by ?? (resource || q ? "key" : "resource");

export function showUsage(now) {
  const { resource, namespace, q, span } = whichChanges(now);
  const by = grouping(now);
  fill(byId("grouping"),
    segments(Object.entries(GROUPS).map(([name, text]) => [text, { by: name }, name === by])));
  fill(byId("usage-total"));
  return part.show({ by, resource, namespace, q, span, ...(now.sizes && when(now)) });
}

function draw(usage) {
  const now = route();
  const { total, window: period } = usage;
  const shown = now.rows ? Infinity : ROWS;
  fill(byId("usage-total"),
    `${plural(total.keys, "key")}, ${bytes(total.size)} as of ${moment(period.through)}`);

  const legend = [h("span.key.size", null, "current"),
    usage.knows_old_sizes && h("span.key.old", { title: "Compaction frees them" }, "old versions")];
  const biggest = bars(usage.biggest.slice(0, shown), now, (row) => ({
    parts: { size: row.size, old: row.old_size },
    text: bytes(row.size + row.old_size),
    more: grouping(now) === "key" ? (row.keys ? "" : "deleted") : plural(row.keys, "key"),
    title: `${bytes(row.size)} current, ${bytes(row.old_size)} in old versions`,
  }));

  const { minutes } = period;
  const unit = minutes ? `writes a minute over ${duration(minutes * 60_000)}`
    : `writes since ${moment(period.after)}`;
  const busiest = bars(usage.busiest.slice(0, shown), now, (row) => ({
    parts: { writes: row.writes },
    text: minutes ? rate(row.writes / minutes) : count(row.writes),
    more: `${Math.round((100 * row.writes) / total.writes) || "<1"}%`,
    title: `${plural(row.writes, "write")}, most of them to ${row.most_written}`,
  }));

  const listed = usage.biggest.length;
  const all = listed < usage.groups ? `the top ${listed} of ${count(usage.groups)}` : `all ${listed}`;
  fill(part.element,
    windowNotices(period),
    chart("Biggest", legend, biggest, "No keys"),
    chart("Busiest", unit, busiest, "No writes in this period"),
    listed > ROWS && link(".more", { rows: now.rows ? null : "all" }, { "data-id": "rows" },
      now.rows ? "Show fewer" : `Show ${all}`));
}

const chart = (title, legend, rows, whenEmpty) =>
  h("figure.chart", null,
    h("figcaption", null, h("h3", null, title), h("span.muted", null, legend)),
    rows.length ? rows : h("p.empty", null, whenEmpty));

function bars(rows, now, describe) {
  const by = grouping(now);
  const described = rows.map(describe);
  const sum = (each) => Object.values(each.parts).reduce((a, b) => a + b);
  const most = Math.max(1, ...described.map(sum));
  return rows.map((row, index) => {
    const { parts, text, more, title } = described[index];
    const name = by === "key" && now.resource ? withoutPrefix(row.name, `${now.resource}/`) : row.name;
    const cells = [
      h(`span.name${row.name ? "" : ".muted"}`, null, name || `(${UNNAMED[by]})`),
      h("span.track", null, Object.entries(parts).map(([kind, value]) =>
        value > 0 && h(`span.${kind}`, { "--part": value / most }))),
      h("span.number", null, text),
      h("span.number.muted", null, more),
    ];
    const isExact = /^[^\\…]+$/.test(row.name); // an escaped or shortened name would match no key
    const target = by === "key" ? row.key && { key: row.key, change: null, tab: null }
      : isExact ? { [by]: row.name, by: null, rows: null } : by === "resource" && { by: "key" };
    const attributes = { title: `${row.name}\n${title}`.trim(), "data-id": `${Object.keys(parts)} ${row.name}` };
    return target ? link(`.bar.by-${by}`, target, attributes, cells) : h(`div.bar.by-${by}`, attributes, cells);
  });
}

const withoutPrefix = (text, prefix) => (text.startsWith(prefix) ? text.slice(prefix.length) : text);

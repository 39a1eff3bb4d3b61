// The list of changes, newest first, up to the slider's moment.

import { get, Part, queryOf } from "./api.js";
import { byId, fill, h, notice } from "./dom.js";
import { clock, count, day, moment, plural, time, utc, zone } from "./format.js";
import { go, link, NEWEST, route, when } from "./route.js";

export const SPANS = { "15m": 900, "1h": 3600, "6h": 21_600, "24h": 86_400, "7d": 604_800, all: Infinity };

const ROWS = 50;
const ROWS_MAX = 800; // the server's limit

const part = new Part(byId("changes"), "changes", draw);
let limit = ROWS;
let listed = "";
let drawn = null;
let checked = 0; // up to this revision, the list lacks nothing

/** The chosen period, or a longer one if the slider's time is before it, as in an old link. */
export function spanOf({ span, at, revision }) {
  if (Object.hasOwn(SPANS, span)) return span;
  if (revision) return "all";
  const age = at ? (Date.now() - Date.parse(at)) / 1000 - 60 : 0;
  return Object.keys(SPANS).find((name) => SPANS[name] >= Math.max(age, SPANS["1h"])) ?? "all";
}

export function whichChanges(now) {
  const { resource, namespace, q, deleted, routine } = now;
  const seconds = SPANS[spanOf(now)];
  return { resource, namespace, q, deleted, routine, quiet: !now.status && 1, span: Number.isFinite(seconds) && seconds };
}

export function showChanges(now) {
  const parameters = { ...whichChanges(now), ...when(now), fold: 1 };
  if (listed !== JSON.stringify(parameters)) limit = ROWS;
  listed = JSON.stringify(parameters);
  drawOptions(now);
  return part.show({ ...parameters, limit });
}

/** Offers a refresh if the list lacks newer changes. Its rows never move by themselves. */
export async function lookForNewChanges() {
  const [now, shown] = [route(), part.answer];
  if (!shown || now.at || now.revision || Part.isWaiting() || !byId("new-changes").hidden) return;
  const query = queryOf({ ...whichChanges(now), after: checked, limit: ROWS });
  const found = await get("changes", query).catch(() => null);
  if (!found || part.answer !== shown) return;
  checked = found.window.through.revision;
  byId("new-changes").hidden = !found.changes.length;
}

/** Opens the change that is this many rows below the open one. */
export function openNeighbour(rows) {
  const changes = (part.answer?.changes ?? [])
    .flatMap((change) => [change, ...shownMembers(change, route())]).filter((change) => change.key);
  const index = changes.findIndex((change) => isOpen(change, route()));
  const next = changes[index < 0 ? 0 : index + rows];
  if (!next) return;
  go({ key: next.key, change: next.revision }, { replace: index >= 0 });
  part.element.querySelector("[aria-current]")?.focus();
}

/** Says which changes a period lacks. */
export function windowNotices({ after, gaps, is_clipped: isClipped }) {
  return [
    isClipped && h("p.edge", null, `Changes up to ${moment(after)} are not known.`),
    gaps.map(gapNotice),
  ];
}

const gapNotice = ([last, first]) =>
  notice("warning", `Changes from ${moment(last)} to ${moment(first)} are not known.`);

const isOpen = (change, now) => change.key === now.key && String(change.revision) === now.change;

function drawOptions(now) {
  const toggle = (name, text) =>
    h("label.toggle", null, h("input", {
      type: "checkbox", "data-id": name, checked: now[name] && "",
      onchange: () => go({ [name]: now[name] ? null : "1" }),
    }), text);
  const chosen = now.at ? (Date.parse(now.at) ? time(Date.parse(now.at)) : now.at)
    : now.revision && `revision ${now.revision}`;
  fill(byId("change-options"),
    toggle("deleted", "Only deletions"),
    toggle("status", "Status updates"),
    !now.resource && toggle("routine", "Events and Leases"),
    !chosen && h("span.chosen.muted", null,
      h("span.key.size", null, "writes"), h("span.key.deletions", null, "deletions")),
    chosen && h("span.chosen", null,
      link("", { sizes: now.sizes ? null : "then" }, { "data-id": "sizes" },
        now.sizes ? "Show the newest contents" : "Show contents at this moment"),
      link(".chip", NEWEST, { "data-id": "newest", title: "Return to the newest change (n)" },
        `Up to ${chosen}`)));
}

function draw({ changes, unread, omitted_routine: routine, omitted_status: status, window: period }) {
  const omitted = [status && plural(status, "status update"), routine && "Events and Leases"]
    .filter(Boolean).join(", ");
  const now = route();
  if (part.answer !== drawn) {
    [drawn, checked] = [part.answer, period.through.revision];
    byId("new-changes").hidden = true;
  }
  const gaps = [...period.gaps];
  const rows = changes.map((change) => {
    const passed = [];
    while (gaps.length && gaps.at(-1)[0].revision >= change.revision) passed.push(gaps.pop());
    return [passed.map(gapNotice), change.members ? removal(change, now) : changeRow(change, now, name(change))];
  });
  const passed = gaps.filter(([last]) => last.revision >= (unread?.revision ?? 0)).reverse();
  fill(part.element, rows, passed.map(gapNotice),
    unread ? more(unread, omitted, now) : end(changes, period, omitted, now));
}

const isUnfolded = (change, now) => now.open === String(change.revision);

const shownMembers = (change, now) => (isUnfolded(change, now) && change.members || [])
  .toSorted((a, b) => a.resource.localeCompare(b.resource) || a.name.localeCompare(b.name));

/** A deleted namespace is one row, which unfolds to the objects that were deleted with it. */
function removal(change, now) {
  const counts = Object.entries(change.counts).sort();
  const total = counts.reduce((sum, [, number]) => sum + number, 0);
  const summary = change.action === "deleted" ? "deleted" : "being deleted";
  if (!total) return changeRow({ ...change, summary }, now, name(change));
  const unfolded = isUnfolded(change, now);
  const folds = unfolded && (isOpen(change, now) || !now.key);
  const row = changeRow(
    { ...change, action: "deleted", manager: "", summary: `${summary}, with ${plural(total, "object")}` },
    now, name(change), folds ? { open: null, key: null, change: null } : { open: change.revision });
  row.setAttribute("aria-expanded", unfolded);
  return [row, unfolded && h("div.members", null,
    h("nav.counts", { "aria-label": "Resources" }, counts.map(([resource, number]) =>
      link("", { resource, namespace: change.name, deleted: "1" }, null, h("strong", null, count(number)), " ", resource))),
    shownMembers(change, now).map((member) => changeRow(member, now, name(member))),
    total > change.members.length && h("p.end", null,
      `${count(total - change.members.length)} more: choose a resource above.`))];
}

function more(unread, omitted, now) {
  const read = `Listed back to ${moment(unread)}${omitted && `, without ${omitted}`}.`;
  if (limit >= ROWS_MAX) return h("p.end", null, read, " For older changes, move the slider or search.");
  const onclick = () => {
    limit *= 2;
    showChanges(now);
  };
  return [h("p.end", null, read), h("button.more", { onclick, "data-id": "more" }, "Show older changes")];
}

function end(changes, period, omitted, now) {
  const isNarrowed = now.q || now.resource || now.namespace;
  const kind = `${changes.length ? "other " : ""}${isNarrowed ? "matching " : ""}${now.deleted ? "deletions" : "changes"}`;
  const since = period.after.revision === 1 ? "the first write" : moment(period.after);
  const isAll = spanOf(now) === "all" || period.is_clipped || period.after.revision === 1
    || period.through.time_ms === null;
  return h(`p.end${changes.length ? "" : ".empty"}`, null,
    `No ${kind} ${period.gaps.length ? "are known " : ""}`,
    now.at || now.revision ? `from ${since} to ${moment(period.through)}` : `since ${since}`,
    omitted ? `, not counting ${omitted}. ` : ". ",
    period.is_clipped && "Earlier changes are not known. ",
    !isAll && link("", { span: "all" }, null, "Search all history"));
}

const name = (change) =>
  h("span.name", null,
    h("span.muted", null, [change.resource, change.namespace].map((each) => each && `${each}/`)),
    h("span", null, change.name));

/** One change as a link to it. `subject` is the cell with its name, if that is needed. */
export function changeRow(change, now, subject, alsoSets = {}) {
  const { revision, time_ms: ms, action, manager, warning } = change;
  const summary = change.summary.replace(" -> ", " → ").replace(/ more\)$/, "\u00a0more)");
  const cells = [
    h("span.when", { title: `Revision ${revision}${ms === null ? "" : `, ${utc(ms)}`}` },
      ms === null ? `rev ${revision}` : [day(ms) && h("span.day", null, day(ms)), clock(ms), h("span.zone", null, " ", zone(ms))]),
    h(`span.mark.${action}`, { role: "img", "aria-label": action }),
    subject,
    h(`span.summary.${action}${change.is_status_only && action === "modified" ? ".muted" : ""}`, { title: warning || summary },
      warning && h("span.badge.warning", null, "incomplete"), shortened(summary)),
    h("span.manager", { title: manager }, manager),
  ];
  if (!change.key) return h("div.change", { title: "This key is too long to open" }, cells);
  const attributes = { "aria-current": isOpen(change, now) && "true", "data-id": `${revision} ${change.key}` };
  return link(".change", { key: change.key, change: revision, ...alsoSets }, attributes, cells);
}

/** Drops the start of a long path, and of values that share it, as images do their registry. */
const shortened = (summary) => summary
  .replace(/^(?:[\w[\]]+\.){2,}([\w[\]]+\.[\w[\]]+: )/, "…$1")
  .replace(/: (\S{8,}\/)(\S+) → \1/, ": …/$2 → …/");

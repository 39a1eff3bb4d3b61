// The open object: a change's diff, the YAML, the undo command, and its other changes.

import { Part } from "./api.js";
import { changeRow, spanOf, whichChanges, windowNotices } from "./changes.js";
import { byId, capital, fill, h, notice, sentence } from "./dom.js";
import { bytes, fullName, moment, plural, time } from "./format.js";
import { link, route, segments, when } from "./route.js";

const VERSIONS = 50;
const PASSING_MS = 200;
const LAST_APPLIED = "    kubectl.kubernetes.io/last-applied-configuration:";
const FORMATS = { object: "YAML", json: "YAML", text: "Text", bytes: "Bytes", encrypted: "Value" };
const UNDO = {
  revert: ["Undo this change",
    "Writes the manifest from before this change, so later changes are reverted too."],
  replace: ["Replace it with this old version",
    "It was deleted and created again. This writes the manifest from before, to overwrite the new object."],
  recreate: ["Bring it back", "Writes manifests that create it again."],
  older: ["Bring back this older version",
    "It was deleted later. This writes it as it was before this change. For its last version, open its deletion."],
  namespace: ["Bring back its namespace",
    "The namespace no longer exists. This writes manifests for it and its objects."],
  earlier: ["Bring it back with its namespace",
    "The namespace no longer exists. This writes manifests for all of it, as it was before this change."],
  definition: ["Bring back its definition", "It was deleted with its CRD. This writes manifests for all of that."],
  release: ["Bring back its Helm release", "The release was uninstalled. This writes manifests for all of it."],
  owner: ["Bring back its owner", "It was deleted with its owner. This writes manifests for that and its dependents."],
  raw: ["Save the previous value",
    "This is not a Kubernetes object, so write the file back with etcdctl."],
};

export const CLOSED = { key: null, change: null, tab: null };

const part = new Part(byId("object"), "object", draw);
const undoPart = new Part(byId("undo"), "undo", drawUndo);
const versions = new Part(byId("versions"), "changes", drawVersions);
let openKey = null;
let openChange = null;
let isUndoRequested = false;
let drawn = {};

export function showObject(now) {
  const panel = byId("panel");
  const hadFocus = panel.contains(document.activeElement);
  panel.hidden = !now.key;
  // The columns change their widths, and the chosen row must stay in view.
  const row = now.key ? document.activeElement.closest("main a") : document.querySelector("#changes [aria-current]");
  byId("page").classList.toggle("with-panel", Boolean(now.key));
  byId("page").classList.toggle("contents-first", Boolean(now.key) && !now.change);
  if (Boolean(now.key) !== Boolean(openKey)) row?.scrollIntoView({ block: "nearest" });
  if (now.key !== openKey) {
    if (!now.key || !openKey) fill(part.element);
    fill(versions.element);
    versions.forget();
    if (now.key && !openKey) panel.focus({ preventScroll: true });
    if (!now.key && hadFocus) returnFocus(openKey);
  }
  if (now.key !== openKey || now.change !== openChange) {
    isUndoRequested = false;
    undoPart.forget();
    fill(undoPart.element);
  }
  [openKey, openChange] = [now.key, now.change];
  if (!now.key) return part.forget();
  const { key, change } = now;
  part.show({ key, change, without_undo: 1, ...(!change && now.sizes && when(now)) });
  versions.show({ key, span: whichChanges(now).span, quiet: !now.status && 1, limit: VERSIONS });
}

/** The server plans the undo first, so not while `j` is passing by. From backups, only on request. */
export async function showUndo({ key, change }) {
  await new Promise((resolve) => setTimeout(resolve, PASSING_MS));
  if (!key || !change || key !== openKey || change !== openChange) return;
  await undoPart.show({ key, change, quick: !isUndoRequested && 1 });
}

function requestUndo() {
  isUndoRequested = true;
  showUndo(route());
}

function drawUndo({ undo, obstacles, is_deferred: isDeferred }) {
  fill(undoPart.element,
    isDeferred && [h("button", { id: "plan-undo", onclick: requestUndo }, "Plan the undo"),
      h("p.muted", null, "This rebuilds that moment from the backups, which may take a while.")],
    undo && [h("h3", null, UNDO[undo.kind][0]),
      undo.manifests > 1 && h("span.badge.info", null, plural(undo.manifests, "object")),
      h("p.muted", null, UNDO[undo.kind][1], " It does not change the cluster."), command(undo.command, "copy-undo")],
    obstacles.length > 0 && [h("h3", null, "No undo command"), obstacles.map((each) => h("p.muted", null, sentence(each)))]);
}

function returnFocus(key) {
  const rows = [...document.querySelectorAll("main a[data-id]")];
  const row = rows.find((each) => each.matches("[aria-current].change"))
    ?? rows.find((each) => each.dataset.id.endsWith(` ${key}`));
  row?.focus({ preventScroll: true });
}

function draw(found) {
  const { change, value } = found;
  const showsDiff = Boolean(change) && (route().tab !== "yaml" || !value);
  if (drawn.found === found && drawn.showsDiff === showsDiff && drawn.body.isConnected) return;
  const warning = change?.warning || value?.warning;
  const tabs = [
    change && ["Diff", { tab: null }, showsDiff],
    value && [FORMATS[value.format], { tab: "yaml" }, !showsDiff],
  ].filter(Boolean);
  const body = showsDiff ? diff(change) : value ? text(value)
    : h("p.empty", null, `It does not exist as of ${moment(found.moment)}.`);
  drawn = { found, showsDiff, body };
  document.title = `${fullName(found)} · kvshim`;
  fill(part.element,
    h("header", null, place(found), h("h2", null, found.name),
      h("div.tabs", null, facts(found),
        value && h("span.muted", null, change?.action === "deleted" && "last version, ", bytes(value.size)),
        h("nav.segments", { "aria-label": "View" }, segments(tabs)))),
    warning && notice("warning", sentence(capital(warning))),
    body,
    (showsDiff ? change.diff : value?.text)?.is_clipped && notice("warning",
      "This is only the beginning. ", value?.command && ["For the whole value:", command(value.command)]));
}

const place = ({ resource, namespace }) =>
  h("div.place", null,
    resource ? link("", { resource, namespace: null, by: null }, null, resource) : "key",
    namespace && [" / ", link("", { namespace, resource: null, by: null }, null, namespace)]);

function facts({ change, moment: at }) {
  const parts = [at.time_ms !== null && time(at.time_ms), `revision ${at.revision}`,
    change?.manager && `by ${change.manager}`].filter(Boolean);
  return h("div.facts.muted", null,
    change ? h(`span.badge.${change.action}`, null, change.action) : "As of ", parts.join(" · "));
}

function command(line, id) {
  // An option stays on one line with its value.
  const code = h("code", null, line.split(/ (?=-)/).map((part, index) => [index > 0 && " ", h("span", null, part)]));
  const onclick = async ({ currentTarget: button }) => {
    try {
      await navigator.clipboard.writeText(line);
      button.textContent = "Copied";
    } catch {
      getSelection().selectAllChildren(code);
      button.textContent = "Selected";
    }
    setTimeout(() => (button.textContent = "Copy"), 1500);
  };
  return h("div.command", null, code, h("button", { id, onclick, "aria-live": "polite" }, "Copy"));
}

const block = (kind, lines) => h(`div.code.${kind}`, { tabindex: 0, role: "region", "aria-label": "Contents" }, lines);

function text({ format, text: { lines } }) {
  if (!lines.length || (lines.length === 1 && !lines[0])) return h("p.empty", null, "The value is empty.");
  return block(format, folded(lines, lines.map((line, index) =>
    h("div.line", { "data-number": index + 1 }, h("span", null, FORMATS[format] === "YAML" ? yaml(line) : line)))));
}

function diff({ diff: { lines }, summary }) {
  if (!lines.length) return h("p.empty", null, `No diff: ${summary}.`);
  const kinds = { "+": "added", "-": "removed", "@": "hunk" };
  const others = counterparts(lines);
  return block("diff", folded(lines.map((line) => line.slice(1)), lines.map((line, index) => {
    const [sign, rest] = [line[0], line.slice(1)];
    if (sign === "@") return index > 0 && h("div.line.hunk", { "data-number": "⋯" }, h("span"));
    const content = emphasized(rest, others[index]) ?? yaml(rest);
    return h(`div.line.${kinds[sign] ?? ""}`, { "data-number": sign }, h("span", null, content));
  })));
}

/** Folds kubectl's copy of the manifest, which repeats each change on one long line. */
function folded(lines, rows) {
  // A hunk may begin with the copy, after the line with its name.
  const start = lines.findIndex((line, index) => line.startsWith(LAST_APPLIED)
    || (line.startsWith('      {"apiVersion":') && lines[index - 1]?.startsWith("@ ")));
  if (start < 0) return rows;
  let end = start + 1;
  while (lines[end]?.startsWith("      ") || lines[end]?.startsWith(LAST_APPLIED)) end++;
  const inside = rows.slice(start, end);
  if (!lines.slice(start, end).join().includes("{")) return rows; // hidden, or not in the hunk
  const signs = ["added", "removed"].filter((kind) => inside.some((row) => row.matches(`.${kind}`)));
  return rows.toSpliced(start, end - start, h("details.fold", null,
    h("summary.line", null, h("span", null, LAST_APPLIED, " ",
      h("span.badge.neutral", null, signs.length > 1 ? "changed" : signs[0] ?? "folded"))), inside));
}

/** By index, the other side of each line in a run that was replaced by as many lines. */
function counterparts(lines) {
  const others = [];
  for (const { 1: removed, 2: added, index } of lines.map((line) => line[0]).join("").matchAll(/(-+)(\+*)/g)) {
    if (removed.length !== added.length) continue;
    for (let old = index; old < index + added.length; old++) {
      [others[old], others[old + added.length]] = [lines[old + added.length].slice(1), lines[old].slice(1)];
    }
  }
  return others;
}

/** Marks the words in which a line differs from its other side. */
function emphasized(line, other) {
  if (other === undefined) return null;
  const [own, theirs] = [line, other].map((each) => each.split(/\b/));
  const shorter = Math.min(own.length, theirs.length);
  let [head, tail] = [0, 0];
  while (head < shorter && own[head] === theirs[head]) head++;
  while (head + tail < shorter && own.at(-1 - tail) === theirs.at(-1 - tail)) tail++;
  const end = own.length - tail;
  return [yaml(own.slice(0, head).join("")), h("mark", null, own.slice(head, end).join("")), own.slice(end).join("")];
}

function yaml(line) {
  const found = /^([ -]*)([\w./][\w./-]*):( .*|)$/.exec(line);
  return found ? [found[1], h("span.field", null, found[2], ":"), found[3]] : line;
}

function drawVersions({ changes, has_more: hasMore, omitted_status: hidden, window: period }) {
  const now = route();
  const since = period.after.revision === 1 ? "since the first write" : `since ${moment(period.after)}`;
  const mayGoFurther = !hasMore && spanOf(now) !== "all" && !period.is_clipped
    && period.after.revision > 1 && period.through.time_ms !== null;
  const list = versions.element.querySelector(".list");
  fill(versions.element,
    h("header", null, h("h3", null, "Changes of this object"),
      h("span.muted", null, hasMore ? `the newest ${changes.length}` : `${changes.length || "none"} ${since}`),
      hidden > 0 && link("", { status: "1" }, null, `Show ${plural(hidden, "status update")}`),
      mayGoFurther && link("", { span: "all" }, null, "All history")),
    h("div.list", null, changes.map((change) => changeRow(change, now)), !hasMore && windowNotices(period)));
  versions.element.querySelector(".list").scrollTop = list?.scrollTop ?? 0;
}

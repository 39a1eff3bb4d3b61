// The diagnosis of `kvshim status`, or what is shown in place of a running node.

import { get } from "./api.js";
import { byId, capital, fill, h, notice, sentence } from "./dom.js";
import { ago, bytes, count, plural } from "./format.js";

const ANSWER_MS = 30_000; // a tunnel that hangs must not leave the last verdict standing

const TIE_BREAKER = {
  ready: ", with the tie-breaker", "not-ready": ", tie-breaker not ready", alone: ", one continues alone",
};

let drawn = "";

export async function showHealth(about) {
  const health = await get("health", "", AbortSignal.timeout(ANSWER_MS))
    .catch((error) => ({ lost: error.message }));
  const parts = health.status ? running(health) : notRunning(health, about);
  const element = byId("health");
  const text = parts.flat(Infinity).map((part) => part?.textContent).join();
  if (text !== drawn) fill(element, parts); // drawing again would clear a selection
  drawn = text;
}

function notRunning({ lost, error }, about) {
  if (lost) {
    return [h("div.tiles", null, verdict("critical", "Disconnected", "What is shown may be old")),
      notice("critical", sentence(lost))];
  }
  const where = [`Showing ${about.origin} in `, h("code", null, about.location)];
  if (error) {
    return [h("div.tiles", null, verdict("warning", "The node does not answer", where)),
      notice("warning", sentence(error))];
  }
  return [h("div.tiles", null, verdict("neutral", `Showing ${about.origin}`,
    [h("code", null, about.location), ". The cluster's health is not known here."]))];
}

function running({ status, details }) {
  const [level, title] = !status.can_write ? ["critical", "Cannot write"]
    : status.healthy ? ["good", "Healthy"] : ["warning", "Needs attention"];
  const isFull = status.causes.some((cause) => cause.code === "quota-refusing");
  const usual = isFull ? "The store is full: some new objects are refused" : "Writes and reads succeed";
  const works = status.can_write && status.can_read ? usual
    : `Writes ${status.can_write ? "succeed" : "fail"}, reads ${status.can_read ? "succeed" : "fail"}`;
  const names = status.members.map((member) => member.name);
  const open = byId("members")?.open && "";
  return [
    h("div.tiles", null, verdict(level, title, works), voters(status), size(status), backups(status)),
    status.causes.map((cause) =>
      notice(cause.severity, h("strong", null, sentence(cause.text, names)), " ",
        h("span.muted", null, `[${cause.code}]`), " ", advice(cause))),
    h("details", { id: "members", open },
      h("summary", { "data-id": "members" }, "Members and details"),
      members(status), h("ul.details", null, details.map((line) => h("li", null, line)))),
  ];
}

const advice = (cause) =>
  cause.steps ? h("ol", null, cause.steps.map((step) => h("li", null, sentence(step))))
    : cause.advice && sentence(cause.advice);

const verdict = (level, title, text) =>
  h(`div.tile.verdict.${level}`, null, h("span.lamp"),
    h("div", null, h("h1", null, title), h("div.muted", null, text)));

const tile = (label, value, more) =>
  h("div.tile", null, h("div.label", null, label), h("div.value", null, value),
    h("div.muted", null, more));

const lamp = (member) =>
  h(`span.dot.${member.reached ? "good" : member.reached === false ? "critical" : "neutral"}`,
    { title: member.name });

const hasFrontEnds = (status) => status.members.some((member) => member.role === "front end");

function voters(status) {
  const { voters, voters_reached: reached, failures_tolerated: tolerated } = status.quorum;
  const lamps = status.members.filter((each) => ["voter", "front end"].includes(each.role));
  return tile(hasFrontEnds(status) ? "Front ends" : "Voters",
    [`${reached} of ${voters}`, h("span.dots", null, lamps.map(lamp))],
    `${tolerated || "none"} may fail${TIE_BREAKER[status.tie_breaker] ?? ""}`);
}

function size({ db_bytes_in_use: used, quota_bytes: quota }) {
  const meter = quota ? h(`span.meter.${used > 0.8 * quota ? "warning" : "info"}`, { "--part": Math.min(used / quota, 1) }) : null;
  return tile("Store", [bytes(used), meter], quota ? `of ${bytes(quota)} quota` : "no quota");
}

function backups(status) {
  const reports = status.backups ?? [];
  const newest = (field) => Math.max(0, ...reports.map((report) => report[field]));
  if (newest("sent_ms")) {
    const verified = newest("proved_ms") ? `verified ${ago(newest("proved_ms"))}` : "not verified yet";
    return tile("Restore point", ago(newest("sent_ms")), verified);
  }
  if (reports.length) return tile("Backups", "Unknown", "continuous backups are on");
  if (hasFrontEnds(status)) return tile("Backups", "In PostgreSQL", "not checked by kvshim");
  if (!status.leader_id) return tile("Backups", "Unknown", "the cluster has no leader");
  const last = status.last_backup;
  return tile("Backups", last ? ago(Date.parse(last.taken_at)) : "None",
    "no continuous backups");
}

function members(status) {
  const row = (cell, ...texts) => h("tr", null, texts.map((text) => h(cell, null, text)));
  const rows = status.members.map((member) => row("td",
    [lamp(member), " ", member.name || "(not started)"],
    capital(member.leads ? "leader" : member.role),
    member.lag_entries === null ? "unknown" : count(member.lag_entries),
    h("code", null, member.id),
    member.failure || member.peer_urls.join(", ")));
  const head = row("th", "Member", "Role", "Lag", "ID", "Peer addresses");
  const label = plural(rows.length, "member");
  return h("div.scrolls", null, h("table", { "aria-label": label }, head, rows));
}

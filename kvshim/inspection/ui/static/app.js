// Signs in, draws the page whenever the URL changes, and handles the keyboard.

import { Part, signIn, stored } from "./api.js";
import { lookForNewChanges, openNeighbour, showChanges } from "./changes.js";
import { byId, fill, h, sentence } from "./dom.js";
import { ZONE } from "./format.js";
import { showHealth } from "./health.js";
import { CLOSED, showObject, showUndo } from "./object.js";
import { go, link, NEWEST, onRoute, route } from "./route.js";
import { showReach, showTimeline, step } from "./timeline.js";
import { showUsage } from "./usage.js";

const HEALTH_MS = 10_000;
const TYPING_MS = 250;

const search = byId("search");
let about = null;
let typing = null;
let rendered = 0;

async function render() {
  const now = route();
  const own = ++rendered;
  if (!typing) search.value = now.q ?? "";
  if (!now.key) document.title = [now.resource, now.namespace, "kvshim"].filter(Boolean).join(" · ");
  fill(byId("filters"), filters(now));
  // The server answers one question at a time, so the slower ones come last.
  await showObject(now);
  for (const show of [showChanges, () => showReach(about), showTimeline, showUsage, showUndo]) {
    if (own === rendered) await show(now);
  }
}

const filters = (now) =>
  Object.entries({ resource: "Resource", namespace: "Namespace", q: "Search" })
    .filter(([name]) => now[name])
    .map(([name, text]) => link(".chip", { [name]: null, by: null }, { title: "Remove this filter" },
      h("span.muted", null, text), now[name]));

function refresh() {
  Part.forgetAll();
  showHealth(about);
  render();
}

async function watchHealth() {
  if (!document.hidden || !byId("health").firstChild) await showHealth(about);
  if (!document.hidden) lookForNewChanges();
  setTimeout(watchHealth, HEALTH_MS);
}

function switchTheme() {
  const system = matchMedia("(prefers-color-scheme: dark)").matches ? "dark" : "light";
  const theme = (document.documentElement.dataset.theme || system) === "dark" ? "light" : "dark";
  stored.set("theme", (document.documentElement.dataset.theme = theme === system ? "" : theme));
}

function onTyping() {
  clearTimeout(typing);
  typing = setTimeout(() => {
    go({ q: search.value, by: null }, { replace: Boolean(route().q) });
    typing = null;
  }, TYPING_MS);
}

const KEYS = {
  "/": () => search.select(),
  "?": () => byId("shortcuts").showModal(),
  "[": () => step(-1),
  "]": () => step(1),
  c: () => (byId("copy-undo") ?? byId("plan-undo"))?.click(),
  d: () => go({ deleted: route().deleted ? null : "1" }),
  j: () => openNeighbour(1),
  k: () => openNeighbour(-1),
  n: () => go(NEWEST),
  r: refresh,
  s: () => go({ status: route().status ? null : "1" }),
  t: switchTheme,
  y: () => route().change && go({ tab: route().tab ? null : "yaml" }),
  Escape: () => go(CLOSED),
};

function onKey(event) {
  const isShortcut = (event.ctrlKey || event.metaKey || event.altKey) && !event.getModifierState("AltGraph");
  if (isShortcut || byId("shortcuts").open) return;
  if (event.target === search) {
    if (event.key === "Enter" || (event.key === "Escape" && !search.value)) search.blur();
  } else if (Object.hasOwn(KEYS, event.key)) {
    event.preventDefault();
    KEYS[event.key]();
  }
}

function start() {
  fill(byId("source"),
    about.is_demo ? h("span.badge.demo", null, "Demo", h("span.wide", null, ": made-up data"))
      : h("span.path", { title: about.location }, `${about.host}: ${about.location}`),
    about.shows_secrets && h("span.badge.warning", null, "Secrets are shown"));
  fill(byId("footer"), `Read-only. Times are in ${ZONE}. `,
    !about.shows_secrets && "The values of Secrets are hidden.");
  byId("panel").prepend(link(".close", CLOSED, { "aria-label": "Close", title: "Close (Esc)" }, "×"));
  byId("page").hidden = false;
  for (const id of ["refresh", "new-changes"]) byId(id).addEventListener("click", refresh);
  search.addEventListener("input", onTyping);
  addEventListener("keydown", onKey);
  onRoute(render);
  watchHealth();
  render();
}

document.documentElement.dataset.theme = stored.get("theme") ?? "";
byId("theme").addEventListener("click", switchTheme);
byId("help").addEventListener("click", KEYS["?"]);
byId("close-help").addEventListener("click", () => byId("shortcuts").close());
addEventListener("hashchange", () => location.reload()); // a new link was pasted into this tab

try {
  about = await signIn();
} catch (error) {
  fill(byId("locked"), h("h1", null, "This page needs its link"), h("p", null, sentence(error.message)));
  byId("locked").hidden = false;
}
if (about) start();

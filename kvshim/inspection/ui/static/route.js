// The URL is the page's whole state:
//   resource, namespace, q   which keys        by, rows        the charts
//   span, deleted, routine   which changes     at, revision    the slider; with sizes=then, the charts
//   status, open             their rows        key, change, tab   the open object

import { h } from "./dom.js";

let render = () => {};

export const route = () => Object.fromEntries(new URLSearchParams(location.search));

/** The URL with these parameters changed. Null removes one. */
export function urlWith(changes) {
  const entries = Object.entries({ ...route(), ...changes });
  const query = String(new URLSearchParams(entries.filter(([, value]) => value)));
  return query ? `/?${query.replaceAll("%2F", "/").replaceAll("%3A", ":")}` : "/";
}

/** `replace` leaves no entry for the back button, as while typing. */
export function go(changes, { replace = false } = {}) {
  const url = urlWith(changes);
  const isSame = url === location.pathname + location.search;
  history[replace || isSame ? "replaceState" : "pushState"](null, "", url);
  render();
}

/** A real link, so that it also opens in a new tab. Its target follows later changes of the URL. */
export function link(selector, changes, attributes, ...children) {
  const update = (event) => (event.currentTarget.href = urlWith(changes));
  const onclick = (event) => {
    if (event.ctrlKey || event.metaKey || event.shiftKey || event.altKey) return;
    event.preventDefault();
    go(changes);
  };
  const own = { href: urlWith(changes), onclick, onpointerenter: update, onfocus: update };
  return h(`a${selector}`, { ...own, ...attributes }, children);
}

/** Links of which one is current: `choices` are [text, changes, isCurrent]. */
export const segments = (choices) =>
  choices.map(([text, changes, isCurrent]) =>
    link("", changes, { "aria-current": isCurrent && "true", "data-id": text }, text));

/** The slider's moment, as parameters for the server. */
export function when({ at, revision }) {
  return at ? { at: Date.parse(at) || at } : { revision };
}

export const NEWEST = { at: null, revision: null, sizes: null };

export function onRoute(callback) {
  render = callback;
  addEventListener("popstate", callback);
}

// Requests to `kvshim ui`, and the parts of the page that wait for them.

import { byId, fill, h, notice, sentence } from "./dom.js";

const SLOW_MS = 700;

// Unlike a cookie, this storage is not shared with other ports of localhost.
export const stored = {
  get(name) {
    try {
      return localStorage.getItem(name) ?? this[`$${name}`];
    } catch {
      return this[`$${name}`]; // storage is blocked: the value lasts until a reload
    }
  },
  set(name, value) {
    try {
      localStorage.setItem(name, value);
    } catch {
      this[`$${name}`] = value;
    }
  },
};

/** Exchanges the token of a one-time link for a session. Returns `about`, or throws. */
export async function signIn() {
  const token = location.hash.slice(1);
  if (!token) return get("about");
  history.replaceState(null, "", location.pathname + location.search);
  try {
    stored.set("session", (await request("session", token, { method: "POST" })).session);
  } catch (refusal) {
    return get("about").catch(() => Promise.reject(refusal)); // this browser may have used the link
  }
  return get("about");
}

export const get = (name, query = "", signal = null) =>
  request(query ? `${name}?${query}` : name, stored.get("session"), { signal });

export const queryOf = (parameters) =>
  String(new URLSearchParams(Object.entries(parameters).filter(([, value]) => value)));

async function request(path, token, options) {
  let response, body;
  try {
    const headers = { Authorization: `Bearer ${encodeURIComponent(token)}` };
    response = await fetch(`/api/${path}`, { ...options, headers });
    body = await response.json();
  } catch {
    throw new Error("`kvshim ui` does not respond: check that it and your ssh tunnel still run");
  }
  if (!response.ok) throw new Error(body.error);
  return body;
}

/** An element that shows the answer to one question, or the error; never an outdated answer. */
export class Part {
  static #all = [];
  #query = null;
  #request = null;

  constructor(element, name, draw) {
    Object.assign(this, { element, name, draw, answer: null });
    Part.#all.push(this);
  }

  /** Asks again only if the parameters differ from the last ones. */
  async show(parameters) {
    const query = queryOf(parameters);
    if (query === this.#query) {
      if (this.answer) this.draw(this.answer);
      return;
    }
    this.forget();
    this.#query = query;
    const { signal } = (this.#request = new AbortController());
    this.element.setAttribute("aria-busy", "true");
    watchWork();
    try {
      this.answer = await get(this.name, query, signal);
      this.draw(this.answer);
    } catch (error) {
      if (signal.aborted) return;
      this.#query = null;
      fill(this.element, notice("critical", sentence(error.message)));
    }
    this.#request = null;
    this.element.removeAttribute("aria-busy");
    if (!Part.isWaiting()) byId("work").hidden = true;
  }

  forget() {
    this.#request?.abort();
    this.#request = this.#query = this.answer = null;
    this.element.removeAttribute("aria-busy");
  }

  static forgetAll() {
    for (const part of Part.#all) part.forget();
  }

  static isWaiting() {
    return Part.#all.some((part) => part.#request);
  }
}

let isWatching = false;

/** While an answer is slow, as from backups, says what the server is doing. */
async function watchWork() {
  if (isWatching) return;
  isWatching = true;
  const element = byId("work");
  do {
    await new Promise((resolve) => setTimeout(resolve, SLOW_MS));
    const work = Part.isWaiting() && (await get("work").catch(() => null));
    element.hidden = !work || !Part.isWaiting();
    if (work) fill(element, `${work.title || "Reading"}…`, h("progress", { value: work.fraction }));
  } while (Part.isWaiting());
  isWatching = false;
}
